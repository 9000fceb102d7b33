//! Sections that compare our client and our recipes with others.

use znode_benchmarks::Figure;

use crate::plan::{
    BEST, Column, FLOOR, FLOOR_ONE, Goal, IN_TASKS, Line, Row, Section, beside_floor, close, goal,
    line, row,
};
use crate::run::{Driver, Program};
use crate::servers::Kind;

const ZNODE: &str = "znode";
const ZNODE_ONE: &str = "znode, one thread";
const IN_ORDER: &str = "znode, in order";
const KEZHUW: &str = "zookeeper-client";
const KEZHUW_ONE: &str = "zookeeper-client, one thread";
const JAVA: &str = "Java";
const C: &str = "C";
const KAZOO: &str = "kazoo";
const ASYNC: &str = "zookeeper-async";
const TOKIO: &str = "tokio-zookeeper";

fn client_columns(server: Kind) -> Vec<Column> {
    let programs = [
        (ZNODE, Program::Bench(Driver::Unordered)),
        (ZNODE_ONE, Program::Bench(Driver::UnorderedOnOneThread)),
        (IN_ORDER, Program::Bench(Driver::InOrder)),
        (KEZHUW, Program::Peer("zookeeper-client")),
        (KEZHUW_ONE, Program::Peer("zookeeper-client-one-thread")),
        (ASYNC, Program::Peer("zookeeper-async")),
        (TOKIO, Program::Peer("tokio-zookeeper")),
        (JAVA, Program::Peer("java")),
        (C, Program::Peer("c")),
        (KAZOO, Program::Peer("kazoo")),
        (FLOOR, Program::Bench(Driver::Floor)),
        (FLOOR_ONE, Program::Bench(Driver::FloorOnOneThread)),
    ];
    programs.map(|(name, program)| Column::on(name, program, server)).into()
}

/// Returns the figure for a workload with many pending requests.
fn many() -> Line {
    let goals = [
        goal(ZNODE, BEST, 1.5, 3.0),
        goal(ZNODE_ONE, BEST, 1.5, 3.0),
        goal(ZNODE, FLOOR, 0.9, 0.95),
        goal(ZNODE_ONE, FLOOR_ONE, 0.9, 0.95),
    ];
    line(Figure::PerSecond, goals)
}

pub(crate) fn clients() -> Section {
    use Figure::{Cpu, Median, PerSecond};
    let alone = [goal(ZNODE, BEST, 1.0, 1.17), goal(ZNODE_ONE, KEZHUW_ONE, 1.0, 1.09)];
    let mut at_64 = many();
    at_64.goals.push(goal(ZNODE, KAZOO, 100.0, 200.0));
    Section {
        key: "clients",
        title: "Clients with constant replies",
        about: "Each client has one session with a server that sends the same bytes for every \
                request. So the figures mostly show the client's own cost. From depth 8 on, the \
                requests of the Rust clients are futures in a `FuturesUnordered`. *znode, in \
                order* awaits one reply after the other. This is only possible if a client sends \
                requests before their futures are polled. *The best other* is the best client that \
                is not znode, on one thread or several. *Floor* is a bare client: a task writes \
                prepared frames, and notifies a future for each reply.",
        fresh: false,
        once: false,
        columns: client_columns(Kind::Constant),
        rows: vec![
            close(row(("get, depth 1", "get", 1, 1), [line(Median, alone), line(Cpu, [])])),
            row(("get, depth 8", "get", 1, 8), [line(PerSecond, [])]),
            close(row(
                ("get, depth 64", "get", 1, 64),
                [at_64, line(Cpu, [goal(ZNODE, BEST, 1.5, 2.4)])],
            )),
            close(row(("get, depth 1000", "get", 1, 1000), [many(), line(Cpu, [])])),
            close(row(
                ("set, depth 1", "set", 1, 1),
                [line(Median, [goal(ZNODE, BEST, 1.0, 1.17)])],
            )),
            close(row(("set, depth 64", "set", 1, 64), [many()])),
            close(row(("set, depth 1000", "set", 1, 1000), [many()])),
        ],
    }
}

pub(crate) fn clients_in_tasks() -> Section {
    let programs = [
        (ZNODE, Program::Bench(Driver::InOrder)),
        (ZNODE_ONE, Program::Bench(Driver::OneThread)),
        (KEZHUW, Program::Peer("zookeeper-client")),
        (KEZHUW_ONE, Program::Peer("zookeeper-client-one-thread")),
        (ASYNC, Program::Peer("zookeeper-async")),
        (TOKIO, Program::Peer("tokio-zookeeper")),
        (FLOOR, Program::Bench(Driver::Floor)),
        (FLOOR_ONE, Program::Bench(Driver::FloorOnOneThread)),
    ];
    let in_tasks = |name, mode, depth| {
        let row = row((name, mode, 1, depth), [many()]);
        close(Row { options: &[IN_TASKS], ..row })
    };
    Section {
        key: "clients-in-tasks",
        title: "Clients with many tasks",
        about: "As above, but each pending request has a task of its own, which sends the next \
                request when it has the reply. This is how a service uses a client.",
        fresh: false,
        once: false,
        columns: programs.map(|(name, program)| Column::on(name, program, Kind::Constant)).into(),
        rows: vec![
            in_tasks("get, 64 tasks", "get", 64),
            in_tasks("get, 1000 tasks", "get", 1000),
            in_tasks("set, 64 tasks", "set", 64),
            in_tasks("set, 1000 tasks", "set", 1000),
        ],
    }
}

pub(crate) fn clients_on_apache() -> Section {
    use Figure::{Cpu, Median, PerSecond};
    Section {
        key: "clients-on-apache",
        title: "Clients on Apache ZooKeeper",
        about: "The clients run the same workloads on one Apache ZooKeeper in memory. From depth \
                64 on, the figures mostly show the cost of the server.",
        fresh: false,
        once: false,
        columns: client_columns(Kind::ApacheInMemory),
        rows: vec![
            row(("get, depth 1", "get", 1, 1), [line(Median, [goal(ZNODE, BEST, 1.0, 1.17)])]),
            row(("get, depth 64", "get", 1, 64), [line(PerSecond, []), line(Cpu, [])]),
            row(("set, depth 64", "set", 1, 64), [line(PerSecond, [])]),
        ],
    }
}

pub(crate) fn recipes() -> Section {
    use Figure::{LiveMemory, Median, Memory, PerSecond};
    const DROPPED: &str = "znode, dropped";
    const CURATOR: &str = "Curator";
    let programs = [
        (ZNODE, Program::Bench(Driver::InOrder)),
        (DROPPED, Program::Bench(Driver::Dropped)),
        (KEZHUW, Program::Peer("zookeeper-client")),
        (CURATOR, Program::Peer("curator")),
        (KAZOO, Program::Peer("kazoo")),
        (FLOOR, Program::Bench(Driver::Floor)),
    ];
    let column = |(name, program)| Column::on(name, program, Kind::ApacheInMemory);
    let curators = |figure, target, stretch| line(figure, [goal(ZNODE, CURATOR, target, stretch)]);
    let contended = |name, mode, sessions, requests: Vec<Goal>| {
        let possible = line(PerSecond, [goal(ZNODE, FLOOR, 0.9, 0.95)]);
        beside_floor(row((name, mode, sessions, 1), [possible, line(Figure::Requests, requests)]))
    };
    let five = Goal { ours: ZNODE, theirs: None, target: 5.0, stretch: 5.0 };
    let queue = line(PerSecond, [goal(ZNODE, FLOOR, 0.9, 0.95), goal(ZNODE, CURATOR, 2.0, 4.0)]);
    Section {
        key: "recipes",
        title: "Recipes",
        about: "All clients use one Apache ZooKeeper in memory. zookeeper-client releases a lock \
                by dropping its guard, and does not wait until the lock is released. *znode, \
                dropped* does the same, and the other clients wait. *Each once*: all contenders \
                begin at the same time, and the time ends when the last one has released the lock. \
                *Repeatedly*: each contender requests the lock again after each release. A queue \
                has as many producers as consumers, and at most 64 items, which count when they \
                are taken. *Floor* is a bare client that sends the same requests as znode, in the \
                same order, and does nothing else.",
        fresh: false,
        once: false,
        columns: programs.map(column).into(),
        rows: vec![
            row(
                ("lock, one contender", "lock", 1, 1),
                [line(PerSecond, [goal(DROPPED, KEZHUW, 1.4, 2.0)]), line(Median, [])],
            ),
            contended("lock, 10 contenders, each once", "contend-once", 10, vec![]),
            contended("lock, 50 contenders, each once", "contend-once", 50, vec![five]),
            contended("lock, 10 contenders, repeatedly", "contend", 10, vec![]),
            contended("lock, 50 contenders, repeatedly", "contend", 50, vec![]),
            contended("semaphore, 2 permits, 10 contenders", "semaphore", 10, vec![]),
            contended("semaphore, 2 permits, 50 contenders", "semaphore", 50, vec![]),
            beside_floor(row(
                ("queue, 8 clients", "queue", 4, 1),
                [queue, line(Figure::Requests, [])],
            )),
            contended("queue, 10 producers and 10 consumers", "queue", 10, vec![]),
            contended("queue, 50 producers and 50 consumers", "queue", 50, vec![]),
            row(("counter, 8 clients", "counter", 8, 1), [curators(PerSecond, 3.0, 6.0)]),
            row(
                ("tree cache of 100,000 nodes", "cache", 1, 1),
                [
                    curators(PerSecond, 10.0, 25.0),
                    curators(Memory, 8.0, 16.0),
                    line(LiveMemory, []),
                ],
            ),
        ],
    }
}
