//! Runs a chain and its proofs against a model of a server that loses requests and replies, refuses
//! and throttles transactions, and executes them late.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use proptest::prelude::*;
use znode::__private::{Finding, Proof, ProofStep, write};
use znode::{CreateMode, ErrorKind, Op, Outcome, Version};

use super::*;

#[derive(Debug, Clone, Copy)]
enum Event {
    Call(ResendPolicy),
    Cancel(usize),
    /// The driver makes a step. If that takes the reply to a request, the request suffers this
    /// fault.
    Step(Fault),
    /// The server executes one of the requests that a frozen server has kept.
    Thaw(usize),
    Retire,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    Refused,
    LacksParent,
    Throttled,
    /// The connection is lost after the server has executed this many of its requests. A frozen
    /// server keeps the others.
    Lost {
        executed: usize,
        is_frozen: bool,
    },
}

struct Caller {
    number: usize,
    is_cancelled: Rc<Cell<bool>>,
    resend_policy: ResendPolicy,
}

/// A transaction: the number of its call, unless it is a fence, and its writes to a witness.
type Request = (Option<usize>, Vec<Op>);

#[derive(Default)]
struct Server {
    /// The data and the version of each witness.
    nodes: BTreeMap<String, (String, i32)>,
    executed: Vec<usize>,
    frozen: Vec<Request>,
}

struct Model {
    chain: Chain<Caller>,
    server: Server,
    /// The path of the current witness.
    path: String,
    in_flight: VecDeque<Request>,
    /// How many more requests get no reply, because their connection was lost.
    lost: usize,
    may_be_late: bool,
    /// The running proof, and the fence that it wants to write.
    proof: Option<(Proof, Option<i32>)>,
    cancellers: Vec<Rc<Cell<bool>>>,
    results: BTreeMap<usize, Result<Committed, RecipeError>>,
}

impl Call for Caller {
    fn is_cancelled(&self) -> bool {
        self.is_cancelled.get()
    }

    fn required(&self) -> Option<WitnessId> {
        None
    }

    fn resend_policy(&self) -> ResendPolicy {
        self.resend_policy
    }
}

impl Server {
    /// Executes a transaction completely or not at all.
    fn execute(&mut self, (call, ops): &Request) -> bool {
        let path = ops[0].path();
        let mut node = self.nodes.get(path).cloned();
        for op in ops {
            // An operation does not show its fields, so it is compared with those that can succeed.
            let texts = (0..64).map(|executed| format!("fence after {executed}"));
            let mut texts = [String::new()].into_iter().chain(texts);
            let next = node.as_ref().map_or(0, |(_, version)| version + 1);
            let succeeds = |data: &String| match node {
                Some((_, version)) => [Version(version), Version::ANY]
                    .iter()
                    .any(|expected| *op == Op::set_data(path, data, *expected)),
                None => *op == Op::create(path, data, CreateMode::Ephemeral),
            };
            let Some(data) = texts.find(succeeds) else { return false };
            node = Some((data, next));
        }
        self.nodes.extend(node.map(|node| (path.to_owned(), node)));
        self.executed.extend(*call);
        true
    }

    /// Loses the connection with these requests.
    fn lose(&mut self, requests: &[Request], executed: usize, is_frozen: bool) {
        let (first, rest) = requests.split_at(executed.min(requests.len()));
        for request in first {
            self.execute(request);
        }
        self.frozen.extend(rest.iter().filter(|_| is_frozen).cloned());
    }
}

impl Model {
    fn new() -> Self {
        Self {
            chain: Chain::new("/", true),
            server: Server::default(),
            path: "/".to_owned(),
            in_flight: VecDeque::new(),
            lost: 0,
            may_be_late: false,
            proof: None,
            cancellers: Vec::new(),
            results: BTreeMap::new(),
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Call(resend_policy) => {
                let (number, is_cancelled) = (self.cancellers.len(), Rc::default());
                self.cancellers.push(Rc::clone(&is_cancelled));
                self.chain.push(Caller { number, is_cancelled, resend_policy });
            }
            Event::Cancel(number) => {
                if let Some(is_cancelled) = self.cancellers.get(number) {
                    is_cancelled.set(true);
                }
            }
            Event::Step(fault) => self.step(fault),
            Event::Thaw(index) if !self.server.frozen.is_empty() => {
                let request = self.server.frozen.remove(index % self.server.frozen.len());
                self.server.execute(&request);
            }
            Event::Retire if self.is_idle() => self.chain.retire(),
            Event::Thaw(_) | Event::Retire => {}
        }
        self.flush();
    }

    fn is_idle(&self) -> bool {
        matches!(self.chain.need(), Need::NextRound { .. })
    }

    fn flush(&mut self) {
        while let Some(output) = self.chain.poll_output() {
            match output {
                Output::Resolve(caller, result) => {
                    assert!(self.results.insert(caller.number, result).is_none());
                }
                Output::EndWitness(end) => {
                    let exists = self.server.nodes.contains_key(&self.path);
                    assert!(end != WitnessEnd::Forget || !exists, "a witness is left behind");
                    if end != WitnessEnd::Fence {
                        self.server.nodes.remove(&self.path);
                    }
                    self.path.push('w');
                }
            }
        }
        while let Some(Attempt { call, position, is_first, .. }) = self.chain.poll_send() {
            self.may_be_late &= !is_first;
            self.in_flight.push_back((Some(call.number), vec![write(&self.path, position, "")]));
        }
    }

    fn step(&mut self, fault: Fault) {
        match self.chain.need() {
            Need::Reply => {
                let reply = self.reply(fault);
                self.chain.handle_reply(reply.map(|()| Vec::new()));
            }
            Need::Proof { known, sent } => self.prove(known, sent, fault),
            Need::Parents => self.chain.handle_parents(&Ok(())),
            Need::NextRound { .. } => self.chain.begin_round(),
        }
    }

    fn reply(&mut self, fault: Fault) -> Result<(), Failure> {
        if let (Fault::Lost { executed, is_frozen }, 0) = (fault, self.lost) {
            self.server.lose(self.in_flight.make_contiguous(), executed, is_frozen);
            (self.lost, self.may_be_late) = (self.in_flight.len(), is_frozen);
        }
        let request = self.in_flight.pop_front().unwrap();
        let cause = match fault {
            _ if self.lost > 0 => Cause::Lost,
            Fault::Refused | Fault::LacksParent => Cause::Refused,
            Fault::Throttled => Cause::Throttled,
            _ if self.server.execute(&request) => return Ok(()),
            _ => Cause::Witness,
        };
        self.lost = self.lost.saturating_sub(1);
        let outcome = if cause == Cause::Lost { Outcome::Unknown } else { Outcome::Rejected };
        let error = Error::new(ErrorKind::ConnectionLoss, "multi", outcome);
        Err(Failure {
            cause,
            lacks_parent: cause == Cause::Refused && fault == Fault::LacksParent,
            error,
        })
    }

    /// Makes one request of the proof: a read, or the write of a fence.
    fn prove(&mut self, known: i32, sent: i32, fault: Fault) {
        let (proof, fence) = self.proof.get_or_insert_with(|| (Proof::new(known, sent), None));
        let proved = if let Some(executed) = fence.take() {
            let request = (None, proof.fence(&self.path));
            match fault {
                Fault::Refused => None,
                Fault::Lost { executed, is_frozen } => {
                    return self.server.lose(&[request], executed, is_frozen);
                }
                Fault::None if self.server.execute(&request) => {
                    Some(Proved { executed, is_fenced: true })
                }
                _ => return,
            }
        } else {
            let finding =
                self.server.nodes.get(&self.path).map_or(Finding::Missing, |(data, version)| {
                    Finding::of(
                        if proof.needs_data() { data.as_bytes() } else { b"" },
                        Version(*version),
                    )
                });
            match proof.found(finding, self.may_be_late) {
                ProofStep::Done(proved) => Some(proved),
                ProofStep::Deleted => None,
                ProofStep::Fence(executed) => return *fence = Some(executed),
            }
        };
        self.proof = None;
        self.chain.handle_proof(Ok(proved));
    }
}

fn event() -> impl Strategy<Value = Event> {
    let lost = |(executed, is_frozen)| Fault::Lost { executed, is_frozen };
    let fault = prop_oneof![
        12 => Just(Fault::None),
        1 => Just(Fault::Refused),
        1 => Just(Fault::LacksParent),
        1 => Just(Fault::Throttled),
        4 => (0..3_usize, prop::bool::weighted(0.7)).prop_map(lost),
    ];
    prop_oneof![
        4 => Just(Event::Call(ResendPolicy::AfterProof)),
        1 => Just(Event::Call(ResendPolicy::Never)),
        1 => (0..20_usize).prop_map(Event::Cancel),
        14 => fault.prop_map(Event::Step),
        3 => (0..4_usize).prop_map(Event::Thaw),
        1 => Just(Event::Retire),
    ]
}

proptest! {
    #[test]
    fn each_transaction_happens_at_most_once_and_each_result_is_true(
        events in prop::collection::vec(event(), 0..120),
    ) {
        let mut model = Model::new();
        events.into_iter().for_each(|event| model.apply(event));
        for _ in 0..1_000 {
            model.apply(Event::Step(Fault::None));
        }
        model.apply(Event::Retire);
        while !model.server.frozen.is_empty() {
            model.apply(Event::Thaw(0));
        }
        for (number, is_cancelled) in model.cancellers.iter().enumerate() {
            let times = model.server.executed.iter().filter(|call| **call == number).count();
            let allowed = match model.results.get(&number) {
                Some(Ok(Committed::Replied(_) | Committed::ReplyLost)) => 1..=1,
                Some(Err(error)) if error.outcome() == Outcome::Unknown => 0..=1,
                Some(Ok(Committed::NoWitness) | Err(_)) => 0..=0,
                None if is_cancelled.get() => 0..=0,
                None => panic!("call {number} has no result"),
            };
            prop_assert!(allowed.contains(&times), "call {number} was executed {times} times");
        }
    }
}
