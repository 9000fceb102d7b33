import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicIntegerArray;

import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.atomic.PromotedToLock;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;

/** The workloads in which the threads of several sessions compete for one counter or lock. */
record Contention(Callable<CuratorFramework> open, String path, int threads, double seconds) {
    private static final int SESSIONS = 5;
    private static final long LIMIT_MS = 100;
    /** How often an addition is repeated before it takes the lock. */
    private static final int RETRIES = 3;

    /** How many operations each session has completed in the last round. */
    static final AtomicIntegerArray COMPLETED = new AtomicIntegerArray(SESSIONS);

    /** Makes the operation that the threads of a session share. It returns whether it has succeeded. */
    private interface Recipe {
        Callable<Boolean> of(CuratorFramework client);
    }

    double counter() throws Exception {
        PromotedToLock promotion = PromotedToLock.builder()
                .lockPath(path + "/lock")
                .retryPolicy(new RetryNTimes(Integer.MAX_VALUE, 0))
                .build();
        return measure(client -> {
            DistributedAtomicLong counter =
                    new DistributedAtomicLong(client, path + "/counter", new RetryNTimes(RETRIES, 0), promotion);
            return () -> counter.increment().succeeded();
        });
    }

    double lock(boolean isTimed) throws Exception {
        return measure(client -> {
            InterProcessMutex mutex = new InterProcessMutex(client, path);
            return () -> {
                if (!isTimed) {
                    mutex.acquire();
                } else if (!mutex.acquire(LIMIT_MS, TimeUnit.MILLISECONDS)) {
                    return false;
                }
                mutex.release();
                return true;
            };
        });
    }

    private double measure(Recipe recipe) throws Exception {
        List<Callable<Boolean>> operations = new ArrayList<>();
        for (int session = 0; session < SESSIONS; session++) {
            operations.add(recipe.of(open.call()));
            COMPLETED.set(session, 0);
        }
        long began = System.nanoTime();
        List<Callable<Integer>> tasks = new ArrayList<>();
        for (int task = 0; task < SESSIONS * threads; task++) {
            int session = task % SESSIONS;
            tasks.add(() -> {
                int done = 0;
                while (System.nanoTime() - began < seconds * 1e9) {
                    done += operations.get(session).call() ? 1 : 0;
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
