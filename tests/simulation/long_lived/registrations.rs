//! The registrations of a client: one with each recipe.

use std::any::Any;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::StreamExt;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use znode::Supervisor;
use znode_recipes::{
    ColdStandby, Discovery, Group, HotStandby, LeaderLatch, LeaderSelector, LockOptions, Part,
    Partitioner, PersistentNode, ServiceInstance, Term, TtlNode,
};
use znode_testing::World;

use super::exclusion::Exclusion;
use crate::SECOND;

/// A recipe that keeps a node for a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Ephemeral,
    PersistentNode,
    TtlNode,
    Member,
    Latch,
    Selector,
    HotStandby,
    ColdStandby,
    Share,
    Instance,
}

/// How long a TTL node exists after its client has stopped refreshing it.
const TTL: Duration = Duration::from_secs(10);

/// The pieces of work of the cold standby: one for each client, so that none waits.
pub(super) const JOBS: &str = "/jobs";
pub(super) const PIECES: [&str; super::WORKERS] = ["a", "b", "c"];

/// The service that all clients offer.
pub(super) const SERVICES: &str = "/services";
pub(super) const SERVICE: &str = "billing";

/// The parts that are divided among the members, and the node of their locks.
pub(super) const PARTS: [&str; 4] = ["p", "q", "r", "s"];
pub(super) const PART_LOCKS: &str = "/parts/locks";

/// Ends a registration when it is dropped.
pub(super) type Handle = Box<dyn Any + Send>;

/// What registrations need to know of their client.
#[derive(Debug, Clone)]
pub(super) struct Registrant {
    pub(super) world: World,
    pub(super) supervisor: Supervisor,
    pub(super) name: String,
    pub(super) exclusion: Exclusion,
}

/// A task that ends when this is dropped.
#[derive(Debug)]
pub(super) struct Running(pub(super) JoinHandle<()>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Kind {
    pub(super) const ALL: &[Self] = &[
        Self::Ephemeral,
        Self::PersistentNode,
        Self::TtlNode,
        Self::Member,
        Self::Latch,
        Self::Selector,
        Self::HotStandby,
        Self::ColdStandby,
        Self::Share,
        Self::Instance,
    ];

    /// The nodes whose children are the nodes of all clients.
    pub(super) fn parents(self) -> Vec<String> {
        let parent = match self {
            Self::Ephemeral => "/ephemeral",
            Self::PersistentNode => "/persistent-node",
            Self::TtlNode => "/ttl-node",
            Self::Member => "/group",
            Self::Latch => "/latch",
            Self::Selector => "/selector",
            Self::HotStandby => "/hot/instances",
            Self::Share => "/parts/party",
            Self::Instance => "/services/billing",
            Self::ColdStandby => {
                return PIECES.map(|piece| format!("{JOBS}/{piece}/instances")).to_vec();
            }
        };
        vec![parent.to_owned()]
    }

    /// Returns the name of the client to which this node belongs.
    pub(super) fn client(self, path: &str, data: &[u8]) -> String {
        if self == Self::Instance {
            return path.rsplit('/').next().unwrap_or_default().to_owned();
        }
        String::from_utf8_lossy(data).into_owned()
    }

    /// Returns whether the nodes are deleted with their session.
    pub(super) fn is_ephemeral(self) -> bool {
        self != Self::TtlNode
    }

    fn path(self, name: &str) -> String {
        format!("{}/{name}", self.parents()[0])
    }
}

impl Registrant {
    /// Registers this client. Returns `None` if that is refused, which is allowed only for a group
    /// and a service.
    pub(super) async fn register(&self, kind: Kind) -> Option<Handle> {
        let supervisor = &self.supervisor;
        let name = self.name.as_str();
        let path = kind.path(name);
        let strict = LockOptions::new().strict();

        match kind {
            Kind::Ephemeral => Some(Box::new(supervisor.ephemeral(&path, name).unwrap())),
            Kind::PersistentNode => {
                Some(Box::new(PersistentNode::supervised(supervisor, path, name).unwrap()))
            }
            Kind::TtlNode => {
                Some(Box::new(TtlNode::supervised(supervisor, path, TTL, name).unwrap()))
            }
            Kind::Member => {
                let group = Group::supervised(supervisor, &kind.parents()[0]);
                let joined = group.join(name, name).await.ok()?;
                Some(Box::new(joined))
            }
            Kind::Share => {
                let parts = Partitioner::supervised(supervisor, "/parts", PARTS).unwrap();
                let parts = parts.with_settling(SECOND / 10).with_options(strict);
                let mut share = parts.join(name).await.ok()?;
                let this = self.clone();
                Some(Box::new(Running(self.world.spawn(async move {
                    while let Some(part) = share.next().await {
                        // An error is reported, and the share continues.
                        let Ok(part) = part else { continue };
                        this.world.spawn(this.clone().use_part(part));
                    }
                }))))
            }
            Kind::Instance => {
                let discovery = Discovery::supervised(supervisor, SERVICES);
                let instance = ServiceInstance::new(SERVICE, name).with_port(8080);
                let registered = discovery.register(instance).await.ok()?;
                Some(Box::new(registered))
            }
            Kind::Latch => {
                let latch = LeaderLatch::supervised(supervisor, &kind.parents()[0]);
                Some(Box::new(latch.with_id(name).with_options(strict).join()))
            }
            Kind::Selector => {
                let selector = LeaderSelector::supervised(supervisor, &kind.parents()[0]);
                let selector = selector.with_id(name).with_options(strict);
                self.run(move |this| {
                    let work = move |term: Term| this.clone().lead("selector".to_owned(), term);
                    selector.run(work)
                })
            }
            Kind::HotStandby => {
                let standby = HotStandby::supervised(supervisor, "/hot").with_id(name);
                let standby = standby.with_options(strict);
                self.run(move |this| {
                    standby.run(move |shift| {
                        this.clone().lead(shift.path().to_owned(), shift.term().clone())
                    })
                })
            }
            Kind::ColdStandby => {
                let standby = ColdStandby::supervised(supervisor, JOBS).with_id(name);
                let standby = standby.with_options(strict);
                self.run(move |this| {
                    standby.run(move |shift| {
                        this.clone().lead(shift.path().to_owned(), shift.term().clone())
                    })
                })
            }
        }
    }

    /// Runs work in the background, and again after it was refused.
    fn run<T, E, F>(&self, run: impl Fn(Self) -> F + Send + 'static) -> Option<Handle>
    where
        E: std::fmt::Display,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let this = self.clone();
        let running = self.world.spawn(async move {
            while run(this.clone()).await.is_err() {
                sleep(SECOND).await; // virtual: the clock is paused
            }
        });
        Some(Box::new(Running(running)))
    }

    /// Uses a part until it is recalled or lost.
    async fn use_part(self, part: Part) {
        let used = async {
            let _section =
                self.exclusion.enter(format!("part {}", part.name()), &self.name, part.token());
            part.recalled().await;
        };
        let _ = part.guard().run(used).await;
        let _ = part.release().await;
    }

    /// Uses a resource for a while as its leader. It must never have two at the same time.
    async fn lead(self, resource: String, term: Term) -> ControlFlow<()> {
        let _section = self.exclusion.enter(resource, &self.name, term.epoch());
        self.world.random_pause(5 * SECOND).await;
        ControlFlow::Continue(())
    }
}
