/** Adds up the times of operations until the round is over. */
final class Meter {
    private final long length;
    /** The time begins after this many more operations, which fill queues or create parents. */
    private int ignored;
    private long end;
    private long total;
    private int count;

    Meter(double seconds, int ignored) {
        this.length = (long) (seconds * 1e9);
        this.ignored = ignored;
        this.end = System.nanoTime() + length;
    }

    synchronized void record(long nanos) {
        if (ignored > 0) {
            ignored--;
            end = System.nanoTime() + length;
        } else {
            total += nanos;
            count++;
        }
    }

    synchronized boolean isOver() {
        return count > 0 && System.nanoTime() - end >= 0;
    }

    synchronized double meanMs() {
        return total / 1e6 / count;
    }
}
