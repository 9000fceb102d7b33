import java.io.Closeable;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.queue.DistributedDelayQueue;
import org.apache.curator.framework.recipes.queue.DistributedPriorityQueue;
import org.apache.curator.framework.recipes.queue.DistributedQueue;
import org.apache.curator.framework.recipes.queue.QueueBase;
import org.apache.curator.framework.recipes.queue.QueueBuilder;
import org.apache.curator.framework.recipes.queue.QueueConsumer;
import org.apache.curator.framework.recipes.queue.QueueSerializer;
import org.apache.curator.framework.state.ConnectionState;

/** The workloads of ../../driver/workers.rs, which explains the constants. */
record Workers(Callable<CuratorFramework> open, String path, int workers, double seconds) {
    private static final int IDLE_SESSIONS = 3;
    private static final long INTERVAL_MS = 100;
    private static final int BACKLOG = 2_000;
    private static final int IGNORED_ITEMS = 8;

    private static final QueueSerializer<byte[]> BYTES = new QueueSerializer<>() {
        @Override
        public byte[] serialize(byte[] item) {
            return item;
        }

        @Override
        public byte[] deserialize(byte[] bytes) {
            return bytes;
        }
    };

    private record Delivery(byte[] data, long at) {}

    /** Reports each item, and needs `workMs` for it. */
    private record Consumer(BlockingQueue<Delivery> deliveries, long workMs) implements QueueConsumer<byte[]> {
        @Override
        public void consumeMessage(byte[] data) throws InterruptedException {
            deliveries.add(new Delivery(data, System.nanoTime()));
            if (workMs > 0) {
                Thread.sleep(workMs);
            }
        }

        @Override
        public void stateChanged(CuratorFramework client, ConnectionState state) {}
    }

    /** Returns the median milliseconds from the call that puts an item to its delivery. */
    double itemWait() throws Exception {
        Consumer consumer = new Consumer(new LinkedBlockingQueue<>(), INTERVAL_MS);
        DistributedQueue<byte[]> producer = builder(open.call(), null).putInBackground(false).buildQueue();
        List<QueueBase<byte[]>> queues = new ArrayList<>(List.of(producer));
        for (int session = 0; session < IDLE_SESSIONS; session++) {
            CuratorFramework client = open.call();
            // A queue with a pool would take no new item until all its threads have finished.
            for (int worker = 0; worker < workers; worker++) {
                queues.add(builder(client, consumer).buildQueue());
            }
        }
        start(queues);

        int items = IGNORED_ITEMS + Math.max(1, (int) Math.ceil(seconds * 1000 / INTERVAL_MS));
        long[] putAt = new long[items];
        long dueAt = System.nanoTime();
        for (int number = 0; number < items; number++) {
            dueAt += TimeUnit.MILLISECONDS.toNanos(INTERVAL_MS) * (number * 61 % 200) / 100;
            TimeUnit.NANOSECONDS.sleep(dueAt - System.nanoTime());
            putAt[number] = System.nanoTime();
            producer.put(Integer.toString(number).getBytes());
        }

        List<Long> waits = new ArrayList<>();
        for (int i = 0; i < items; i++) {
            Delivery delivery = consumer.deliveries().take();
            int number = Integer.parseInt(new String(delivery.data()));
            if (number >= IGNORED_ITEMS) {
                waits.add(delivery.at() - putAt[number]);
            }
        }
        close(queues);

        Collections.sort(waits);
        return waits.get(waits.size() / 2) / 1e6;
    }

    /** Returns the items a second that workers take from a backlog. */
    double backlog(String order, int sessions) throws Exception {
        fill(order, BACKLOG);

        Consumer consumer = new Consumer(new LinkedBlockingQueue<>(), 0);
        List<QueueBase<byte[]>> queues = new ArrayList<>();
        List<ExecutorService> pools = new ArrayList<>();
        for (int session = 0; session < sessions; session++) {
            // One queue gives each thread of its pool other items. Several queues would try the same ones.
            ExecutorService pool = Executors.newFixedThreadPool(workers);
            pools.add(pool);
            queues.add(build(order, builder(open.call(), consumer).executor(pool)));
        }
        start(queues);

        int ignored = sessions * workers;
        long beganAt = 0;
        for (int i = 0; i < ignored; i++) {
            beganAt = consumer.deliveries().take().at();
        }
        int delivered = 0;
        long took = 0;
        while (ignored + delivered < BACKLOG && took < seconds * 1e9) {
            took = consumer.deliveries().take().at() - beganAt;
            delivered++;
        }

        close(queues);
        pools.forEach(ExecutorService::shutdownNow);
        return delivered * 1e9 / took;
    }

    /** Returns the items a second that one worker takes, while a producer replaces each of them. */
    double steadyBacklog(String order, int length) throws Exception {
        fill(order, length);

        Consumer consumer = new Consumer(new LinkedBlockingQueue<>(), 0);
        QueueBase<byte[]> producer = build(order, builder(open.call(), null).putInBackground(false));
        List<QueueBase<byte[]>> queues = List.of(producer, build(order, builder(open.call(), consumer)));
        start(queues);

        long beganAt = consumer.deliveries().take().at();
        int delivered = 0;
        long took = 0;
        while (took < seconds * 1e9) {
            put(producer, length + delivered);
            took = consumer.deliveries().take().at() - beganAt;
            delivered++;
        }
        close(queues);
        return delivered * 1e9 / took;
    }

    private void fill(String order, int items) throws Exception {
        try (QueueBase<byte[]> producer = build(order, builder(open.call(), null))) {
            producer.start();
            for (int number = 0; number < items; number++) {
                put(producer, number);
            }
            if (!producer.flushPuts(1, TimeUnit.MINUTES)) {
                throw new IllegalStateException("the items were not put within a minute");
            }
        }
    }

    private static void put(QueueBase<byte[]> producer, int number) throws Exception {
        if (producer instanceof DistributedPriorityQueue<byte[]> queue) {
            queue.put(Peer.DATA, number % 10);
        } else if (producer instanceof DistributedDelayQueue<byte[]> queue) {
            queue.put(Peer.DATA, System.currentTimeMillis());
        } else {
            ((DistributedQueue<byte[]>) producer).put(Peer.DATA);
        }
    }

    /** With a lock path, an item stays in the queue until its consumer has returned, as with znode. */
    private QueueBuilder<byte[]> builder(CuratorFramework client, Consumer consumer) {
        return QueueBuilder.builder(client, consumer, BYTES, path + "/queue").lockPath(path + "/locks");
    }

    private static QueueBase<byte[]> build(String order, QueueBuilder<byte[]> builder) {
        return switch (order) {
            case "plain" -> builder.buildQueue();
            // The fastest setting: the queue works through its list before it looks for more urgent items.
            case "priority" -> builder.buildPriorityQueue(Integer.MAX_VALUE);
            case "delayed" -> builder.buildDelayQueue();
            default -> throw new IllegalArgumentException("Curator has no " + order + " queue");
        };
    }

    /** Starts all queues at once, because each waits for the creation of its nodes. */
    private static void start(List<QueueBase<byte[]>> queues) throws Exception {
        List<Callable<Void>> starts = new ArrayList<>();
        for (QueueBase<byte[]> queue : queues) {
            starts.add(() -> {
                queue.start();
                return null;
            });
        }
        for (Future<Void> start : Peer.THREADS.invokeAll(starts)) {
            start.get();
        }
    }

    private static void close(List<? extends Closeable> queues) throws Exception {
        for (Closeable queue : queues) {
            queue.close();
        }
    }
}
