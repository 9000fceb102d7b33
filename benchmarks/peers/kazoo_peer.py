"""Runs the workloads of `compare` with kazoo. ../driver explains each of them."""

import os
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionClosedError

DATA = b"x" * 100
SETTLE_SECONDS = 0.01


class Round:
    """One round of a workload, with its sessions and the times of its operations."""

    def __init__(self, address: str, path: str, count: str, seconds: str) -> None:
        self.address = address
        self.path = path
        self.count = int(count)
        self.seconds = float(seconds)
        self.sessions: list[KazooClient] = []
        # The time begins after this many operations, which fill queues or create parents.
        self.ignored = 1
        self.end = 0.0
        self.times: list[float] = []

    def open(self) -> KazooClient:
        client = KazooClient(self.address, timeout=30)
        client.start()
        self.sessions.append(client)
        return client

    def close(self, client: KazooClient) -> None:
        client.stop()
        client.close()
        self.sessions.remove(client)

    def record(self, took: float) -> None:
        if self.ignored > 0:
            self.ignored -= 1
            self.end = time.monotonic() + self.seconds
        else:
            self.times.append(took)

    def is_over(self) -> bool:
        return bool(self.times) and time.monotonic() >= self.end

    def repeat(self, operation: Callable[[], object]) -> None:
        while not self.is_over():
            began = time.monotonic()
            operation()
            self.record(time.monotonic() - began)

    def await_children(self, client: KazooClient, count: int) -> None:
        while len(client.get_children(self.path)) != count:
            pass


class Candidate:
    """A session that takes part in an election, on a thread of its own."""

    def __init__(self, client: KazooClient, path: str) -> None:
        self.client = client
        self.elected_at = 0.0
        self.elected = threading.Event()
        self.closed = threading.Event()
        threading.Thread(target=self.run, args=(path,), daemon=True).start()

    def run(self, path: str) -> None:
        try:
            self.client.Election(path).run(self.lead)
        except ConnectionClosedError:
            # The session was closed, as intended, so kazoo cannot delete its node.
            pass

    def lead(self) -> None:
        self.elected_at = time.monotonic()
        self.elected.set()
        self.closed.wait()


def hand_over(this: Round) -> None:
    this.ignored = this.count
    released: float | None = None

    def contend(client: KazooClient) -> None:
        nonlocal released
        lock = client.Lock(this.path)
        is_over = False
        while not is_over:
            with lock:
                is_over = this.is_over()
                if released is not None and not is_over:
                    this.record(time.monotonic() - released)
                released = time.monotonic()

    with ThreadPoolExecutor(this.count) as threads:
        clients = list(threads.map(lambda _: this.open(), range(this.count)))
        list(threads.map(contend, clients))


def free_lock(this: Round) -> None:
    client = this.open()
    lock = client.Lock(this.path)
    while not this.is_over():
        requested = time.monotonic()
        with lock:
            this.record(time.monotonic() - requested)
        this.await_children(client, 0)


def election(this: Round) -> None:
    candidates: deque[Candidate] = deque()

    def close_leader() -> None:
        leader = candidates.popleft()
        this.close(leader.client)
        leader.closed.set()
        if candidates:
            candidates[0].elected.wait()

    while not this.is_over():
        while len(candidates) < this.count:
            candidates.append(Candidate(this.open(), this.path))
            this.await_children(candidates[-1].client, len(candidates))
        time.sleep(SETTLE_SECONDS)
        closed = time.monotonic()
        close_leader()
        this.record(candidates[0].elected_at - closed)
    while candidates:
        close_leader()


def queue(this: Round) -> None:
    producer = this.open().Queue(this.path + "/queue")
    consumer = this.open().Queue(this.path + "/queue")
    for _ in range(this.count):
        producer.put(DATA)

    def put_and_take() -> None:
        producer.put(DATA)
        if consumer.get() is None:
            raise RuntimeError("the queue is empty")

    this.repeat(put_and_take)


def counter(this: Round) -> None:
    shared = this.open().Counter(this.path + "/counter")

    def add_one() -> None:
        nonlocal shared
        shared += 1

    this.repeat(add_one)


def fail(failure: threading.ExceptHookArgs) -> None:
    """Ends the process after an error in a thread, which must not look like a slow client."""
    threading.__excepthook__(failure)
    os._exit(1)


def main() -> None:
    threading.excepthook = fail
    workloads = {
        "hand-over": hand_over,
        "free-lock": free_lock,
        "election": election,
        "queue": queue,
        "counter": counter,
    }
    for line in sys.stdin:
        workload, *arguments = line.split()
        this = Round(*arguments)
        workloads[workload](this)
        with ThreadPoolExecutor(this.count) as threads:
            list(threads.map(this.close, list(this.sessions)))
        print(sum(this.times) / len(this.times) * 1e3, flush=True)


main()
