import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicIntegerArray;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;

import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.atomic.PromotedToLock;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;

/** The workloads in which the threads of several sessions compete for one counter or lock. */
record Contention(Callable<CuratorFramework> open, String path, int threads, double seconds) {
    static final int SESSIONS = 5;
    private static final long LIMIT_MS = 100;
    /** How often an addition is repeated before it takes the lock. */
    private static final int RETRIES = 3;

    /** How many operations each session has completed in the last round. */
    static final AtomicIntegerArray COMPLETED = new AtomicIntegerArray(SESSIONS);

    /**
     * Makes the operation of one thread, which returns whether it has succeeded. The threads of a session
     * share `local`.
     */
    private interface Recipe {
        Callable<Boolean> of(CuratorFramework client, Lock local);
    }

    double counter() throws Exception {
        PromotedToLock promotion = PromotedToLock.builder()
                .lockPath(path + "/lock")
                .retryPolicy(new RetryNTimes(Integer.MAX_VALUE, 0))
                .build();
        return measure((client, local) -> {
            DistributedAtomicLong counter =
                    new DistributedAtomicLong(client, path + "/counter", new RetryNTimes(RETRIES, 0), promotion);
            // The local lock keeps the threads of a session from conflicting with each other.
            return () -> {
                local.lock();
                try {
                    return counter.increment().succeeded();
                } finally {
                    local.unlock();
                }
            };
        });
    }

    double lock(boolean isTimed) throws Exception {
        // Without a timeout, a thread waits longer than any round lasts.
        long limit = isTimed ? TimeUnit.MILLISECONDS.toNanos(LIMIT_MS) : TimeUnit.DAYS.toNanos(1);
        return measure((client, local) -> {
            // Threads that share a mutex are all woken by each of its events, and each lists the queue.
            InterProcessMutex mutex = new InterProcessMutex(client, path);
            return () -> {
                if (!mutex.acquire(limit, TimeUnit.NANOSECONDS)) {
                    return false;
                }
                mutex.release();
                return true;
            };
        });
    }

    private double measure(Recipe recipe) throws Exception {
        List<CuratorFramework> clients = new ArrayList<>();
        List<Lock> locals = new ArrayList<>();
        for (int session = 0; session < SESSIONS; session++) {
            clients.add(open.call());
            // A fair lock would be slower.
            locals.add(new ReentrantLock());
            COMPLETED.set(session, 0);
        }
        long began = System.nanoTime();
        List<Callable<Integer>> tasks = new ArrayList<>();
        for (int task = 0; task < SESSIONS * threads; task++) {
            int session = task % SESSIONS;
            Callable<Boolean> operation = recipe.of(clients.get(session), locals.get(session));
            tasks.add(() -> {
                int done = 0;
                while (System.nanoTime() - began < seconds * 1e9) {
                    done += operation.call() ? 1 : 0;
                }
                COMPLETED.addAndGet(session, done);
                return done;
            });
        }
        double total = 0;
        for (Future<Integer> task : Peer.THREADS.invokeAll(tasks)) {
            total += task.get();
        }
        return total * 1e9 / (System.nanoTime() - began);
    }
}
