import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

import org.apache.curator.test.InstanceSpec;
import org.apache.curator.test.TestingCluster;
import org.apache.curator.test.TestingServer;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.FourLetterWordMain;

/** Measures Curator's servers for tests, as ../../bench/embedded.rs measures znode's. */
final class TestServers {
    private TestServers() {}

    /** Returns the milliseconds from the start of a server to its first acknowledged write. */
    static double start(double seconds) throws Exception {
        Meter meter = new Meter(seconds, 0);
        while (!meter.isOver()) {
            long began = System.nanoTime();
            try (TestingServer server = new TestingServer(true);
                    ZooKeeper client = open(server.getConnectString())) {
                write(client);
                meter.record(System.nanoTime() - began);
            }
        }
        return meter.meanMs();
    }

    /** Returns by how many MiB the process grows from the start of a server to its first write. */
    static double memory() throws Exception {
        double before = residentMib();
        try (TestingServer server = new TestingServer(true);
                ZooKeeper client = open(server.getConnectString())) {
            write(client);
            return residentMib() - before;
        }
    }

    /** Returns the milliseconds from killing the leader of three servers to the next write. */
    static double failover(double seconds) throws Exception {
        try (TestingCluster cluster = new TestingCluster(3)) {
            cluster.start();
            try (ZooKeeper client = open(cluster.getConnectString())) {
                write(client);
                Meter meter = new Meter(seconds, 0);
                while (true) {
                    InstanceSpec leader = awaitLeader(cluster);
                    long killed = System.nanoTime();
                    cluster.killServer(leader);
                    write(client);
                    meter.record(System.nanoTime() - killed);
                    if (meter.isOver()) {
                        return meter.meanMs();
                    }
                    cluster.restartServer(leader);
                }
            }
        }
    }

    /** Waits until all servers serve clients, and returns their leader. */
    private static InstanceSpec awaitLeader(TestingCluster cluster) throws Exception {
        while (true) {
            InstanceSpec leader = null;
            int followers = 0;
            for (InstanceSpec server : cluster.getInstances()) {
                String status = status(server);
                leader = status.contains("Mode: leader") ? server : leader;
                followers += status.contains("Mode: follower") ? 1 : 0;
            }
            if (leader != null && followers == 2) {
                return leader;
            }
            Thread.sleep(20);
        }
    }

    private static String status(InstanceSpec server) throws Exception {
        try {
            return FourLetterWordMain.send4LetterWord(server.getHostname(), server.getPort(), "srvr");
        } catch (IOException notListeningYet) {
            return "";
        }
    }

    private static ZooKeeper open(String address) throws IOException {
        return new ZooKeeper(address, 30_000, event -> {});
    }

    /** Writes until a write is acknowledged. `compare` limits the time. */
    private static void write(ZooKeeper client) throws Exception {
        while (true) {
            try {
                client.create("/next-", new byte[0], Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT_SEQUENTIAL);
                return;
            } catch (KeeperException.ConnectionLossException lost) {
                Thread.sleep(1);
            }
        }
    }

    private static double residentMib() throws IOException {
        for (String line : Files.readAllLines(Path.of("/proc/self/status"))) {
            if (line.startsWith("VmRSS:")) {
                return Long.parseLong(line.replaceAll("[^0-9]", "")) / 1024.0;
            }
        }
        throw new IOException("/proc/self/status has no line VmRSS");
    }
}
