import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;

import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.framework.recipes.shared.SharedCount;
import org.apache.curator.framework.recipes.shared.VersionedValue;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZKUtil;

/** Runs one round of a workload of `compare` with Curator. ../../driver explains the workloads. */
public final class Peer {
    static final byte[] DATA = new byte[100];
    private static final long SETTLE_MS = 10;
    static final ExecutorService THREADS = Executors.newCachedThreadPool();
    /** The reports of the workloads in the background, by their paths. */
    private static final Map<String, Callable<Double>> REPORTS = new HashMap<>();

    private final String address;
    private final String path;
    private final int count;
    private final double seconds;
    private final List<CuratorFramework> sessions = new ArrayList<>();
    /** The sessions that are being closed. Java's client pauses for 100 ms after each. */
    private final List<Future<?>> closing = new ArrayList<>();
    /** When the last holder of the lock called release, or null. */
    private volatile Long released;

    private interface Operation {
        void run() throws Exception;
    }

    /** Reads a tree, and returns the number of its nodes. */
    private interface TreeReader {
        int read(CuratorFramework client) throws Exception;
    }

    private record Candidate(CuratorFramework client, CompletableFuture<Long> electedAt) {}

    private Peer(String[] words) {
        address = words[1];
        path = words[2];
        count = Integer.parseInt(words[3]);
        seconds = Double.parseDouble(words[4]);
    }

    public static void main(String[] arguments) {
        try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                String[] words = line.split(" ");
                System.out.println(new Peer(words).run(words[0]));
            }
        } catch (Throwable problem) {
            problem.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    private double run(String workload) throws Exception {
        Background background = new Background(address, path, count, seconds);
        Workers workers = new Workers(this::open, path, count, seconds);
        Contention contention = new Contention(this::open, path, count, seconds);
        double result = switch (workload) {
            case "hand-over" -> handOver();
            case "free-lock" -> freeLock();
            case "hot-counter" -> contention.counter();
            case "hot-lock" -> contention.lock(false);
            case "hot-timed-lock" -> contention.lock(true);
            case "item-wait" -> workers.itemWait();
            case "completed" -> Contention.COMPLETED.get(count);
            case "election" -> election();
            case "queue" -> queue();
            case "counter" -> counter();
            case "shared-counter" -> sharedCounter();
            case "free-permits" -> freePermits();
            case "steady-priority" -> workers.steadyBacklog("priority", count);
            case "steady-delayed" -> workers.steadyBacklog("delayed", count);
            case "walk" -> readTree(this::walk);
            case "tree-cache" -> readTree(this::cache);
            case "new-lock" -> newLock();
            case "provider" -> keep(background.provider());
            case "calls" -> keep(new Calls(address, path, count, seconds).start());
            case "holders" -> keep(background.holders(false));
            case "writing-holders" -> keep(background.holders(true));
            case "writers" -> keep(background.writers(false));
            case "service-writers" -> keep(background.writers(true));
            case "pair" -> keep(background.pair(false));
            case "fenced-pair" -> keep(background.pair(true));
            case "fleet" -> keep(new Fleet(address, path, count, seconds).start());
            case "late" -> Fleet.lateClients();
            case "lost" -> Fleet.LOST_SESSIONS.get();
            case "report" -> REPORTS.get(path).call();
            case "start" -> TestServers.start(seconds);
            case "failover" -> TestServers.failover(seconds);
            case "memory" -> TestServers.memory();
            default -> {
                String[] words = workload.split("-");
                if (words.length != 3 || !words[0].equals("backlog")) {
                    throw new IllegalArgumentException("Curator has no workload " + workload);
                }
                yield workers.backlog(words[1], Integer.parseInt(words[2]));
            }
        };
        List.copyOf(sessions).forEach(this::close);
        for (Future<?> session : closing) {
            session.get();
        }
        return result;
    }

    private double handOver() throws Exception {
        Meter meter = new Meter(seconds, count);
        List<Callable<Void>> contenders = new ArrayList<>();
        for (int i = 0; i < count; i++) {
            InterProcessMutex mutex = new InterProcessMutex(open(), path);
            contenders.add(() -> {
                boolean isOver = false;
                while (!isOver) {
                    mutex.acquire();
                    isOver = meter.isOver();
                    if (released != null && !isOver) {
                        meter.record(System.nanoTime() - released);
                    }
                    released = System.nanoTime();
                    mutex.release();
                }
                return null;
            });
        }
        for (Future<Void> contender : THREADS.invokeAll(contenders)) {
            contender.get();
        }
        return meter.meanMs();
    }

    private double freeLock() throws Exception {
        CuratorFramework client = open();
        InterProcessMutex mutex = new InterProcessMutex(client, path);
        Meter meter = new Meter(seconds, 1);
        while (!meter.isOver()) {
            long requested = System.nanoTime();
            mutex.acquire();
            meter.record(System.nanoTime() - requested);
            mutex.release();
            awaitChildren(client, 0);
        }
        return meter.meanMs();
    }

    private double newLock() throws Exception {
        CuratorFramework client = open();
        Meter meter = new Meter(seconds, 1);
        for (int i = 0; !meter.isOver(); i++) {
            InterProcessMutex mutex = new InterProcessMutex(client, path + "/" + i);
            long requested = System.nanoTime();
            // The mutex would first fail, and then check each of its parents.
            client.create().withMode(CreateMode.CONTAINER).forPath(path + "/" + i);
            mutex.acquire();
            meter.record(System.nanoTime() - requested);
            mutex.release();
        }
        return meter.meanMs();
    }

    private double keep(Callable<Double> report) throws Exception {
        REPORTS.put(path, report);
        return report.call();
    }

    private double election() throws Exception {
        Deque<Candidate> candidates = new ArrayDeque<>();
        Meter meter = new Meter(seconds, 1);
        while (!meter.isOver()) {
            while (candidates.size() < count) {
                candidates.add(join());
                awaitChildren(candidates.getLast().client(), candidates.size());
            }
            Thread.sleep(SETTLE_MS);
            CuratorFramework leader = candidates.remove().client();
            CompletableFuture<Long> closedAt = close(leader);
            meter.record(candidates.getFirst().electedAt().get() - closedAt.get());
        }
        return meter.meanMs();
    }

    private Candidate join() throws Exception {
        Candidate candidate = new Candidate(open(), new CompletableFuture<>());
        LeaderLatch latch = new LeaderLatch(candidate.client(), path);
        latch.addListener(new LeaderLatchListener() {
            @Override
            public void isLeader() {
                candidate.electedAt().complete(System.nanoTime());
            }

            @Override
            public void notLeader() {}
        });
        latch.start();
        return candidate;
    }

    private double queue() throws Exception {
        SimpleDistributedQueue producer = new SimpleDistributedQueue(open(), path + "/queue");
        SimpleDistributedQueue consumer = new SimpleDistributedQueue(open(), path + "/queue");
        for (int i = 0; i < count; i++) {
            producer.offer(DATA);
        }
        return repeat(() -> {
            producer.offer(DATA);
            consumer.take();
        });
    }

    /** SharedCount remembers the value, whereas DistributedAtomicLong reads it before each write. */
    private double counter() throws Exception {
        try (SharedCount counter = new SharedCount(open(), path + "/counter", 0)) {
            counter.start();
            return repeat(() -> {
                VersionedValue<Integer> seen;
                do {
                    seen = counter.getVersionedValue();
                } while (!counter.trySetCount(seen, seen.getValue() + 1));
            });
        }
    }

    private double sharedCounter() throws Exception {
        List<DistributedAtomicLong> counters = new ArrayList<>();
        for (int i = 0; i < count; i++) {
            counters.add(new DistributedAtomicLong(open(), path + "/counter", new RetryNTimes(3, 0)));
        }
        double all = repeat(() -> {
            for (DistributedAtomicLong counter : counters) {
                if (!counter.increment().succeeded()) {
                    throw new IllegalStateException("an addition has failed without a contender");
                }
            }
        });
        return all / count;
    }

    private double freePermits() throws Exception {
        CuratorFramework client = open();
        // Threads that share a semaphore wake each other.
        Callable<Lease> acquire = () -> new InterProcessSemaphoreV2(client, path, 2 * count).acquire();
        acquire.call().close();

        Meter meter = new Meter(seconds, 0);
        while (!meter.isOver()) {
            long began = System.nanoTime();
            List<Future<Lease>> leases = THREADS.invokeAll(Collections.nCopies(count, acquire));
            meter.record(System.nanoTime() - began);
            for (Future<Lease> lease : leases) {
                lease.get().close();
            }
        }
        return meter.meanMs();
    }

    private double readTree(TreeReader reader) throws Exception {
        CuratorFramework client = open();
        Meter meter = new Meter(seconds, 0);
        while (!meter.isOver()) {
            long began = System.nanoTime();
            int nodes = reader.read(client);
            meter.record(System.nanoTime() - began);
            if (nodes != count) {
                throw new IllegalStateException("the tree has " + count + " nodes, not " + nodes);
            }
        }
        return meter.meanMs();
    }

    private int walk(CuratorFramework client) throws Exception {
        return ZKUtil.listSubTreeBFS(client.getZookeeperClient().getZooKeeper(), path).size();
    }

    private int cache(CuratorFramework client) throws Exception {
        try (CuratorCache cache = CuratorCache.build(client, path)) {
            CompletableFuture<Integer> nodes = new CompletableFuture<>();
            cache.listenable().addListener(
                    CuratorCacheListener.builder().forInitialized(() -> nodes.complete(cache.size())).build());
            cache.start();
            return nodes.get();
        }
    }

    private double repeat(Operation operation) throws Exception {
        Meter meter = new Meter(seconds, 1);
        while (!meter.isOver()) {
            long began = System.nanoTime();
            operation.run();
            meter.record(System.nanoTime() - began);
        }
        return meter.meanMs();
    }

    /** Waits until the node has this number of children. `compare` limits the time. */
    private void awaitChildren(CuratorFramework client, int children) throws Exception {
        while (client.getChildren().forPath(path).size() != children) {
            Thread.yield();
        }
    }

    private CuratorFramework open() throws InterruptedException {
        CuratorFramework client =
                CuratorFrameworkFactory.newClient(address, 30_000, 15_000, new RetryNTimes(3, 100));
        client.start();
        client.blockUntilConnected();
        sessions.add(client);
        return client;
    }

    /** Closes a session on another thread. The result is the time at which that thread calls close. */
    private CompletableFuture<Long> close(CuratorFramework client) {
        CompletableFuture<Long> calledAt = new CompletableFuture<>();
        sessions.remove(client);
        closing.add(THREADS.submit(() -> {
            calledAt.complete(System.nanoTime());
            client.close();
        }));
        return calledAt;
    }
}
