//! A client that registers itself with all recipes, and drops some of the handles again.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;
use znode::{ConnectOptions, Supervisor};
use znode_testing::World;

use super::exclusion::Exclusion;
use super::followers::Followers;
use super::injected_bugs::InjectedBug;
use super::jobs::Jobs;
use super::registrations::{Handle, Kind, Registrant, Running};
use super::traffic::{BURST, Traffic};
use super::{GIVEN_SERVERS, given_servers};
use crate::SECOND;

pub(super) struct Worker {
    pub(super) registrant: Registrant,
    pub(super) handles: BTreeMap<Kind, Handle>,
    pub(super) followers: Followers,
    _jobs: [Running; 3],
    traffic: Traffic,
    bug: Option<InjectedBug>,
}

impl Worker {
    /// Connects, however long it takes.
    pub(super) async fn start(
        world: &World,
        number: usize,
        exclusion: &Exclusion,
        jobs: &Jobs,
        bug: Option<InjectedBug>,
    ) -> Self {
        let traffic = Traffic::new(world);
        let options = ConnectOptions::new()
            .session_timeout(2 * SECOND)
            .connect_timeout(2 * SECOND)
            .read_only(true)
            .in_flight_max(16)
            .waiting_max(32)
            .wire_tap(traffic.clone());
        let options = world.linked(options);

        // The first client does not know all servers, and must learn of one from the configuration.
        let servers = given_servers(world, if number == 0 { 2 } else { GIVEN_SERVERS });
        let supervisor = loop {
            if let Ok(supervisor) = Supervisor::connect(options.clone(), &servers).await {
                break supervisor;
            }
        };

        let registrant = Registrant {
            world: world.clone(),
            supervisor,
            name: format!("worker-{number}"),
            exclusion: exclusion.clone(),
        };
        let followers = Followers::start(&registrant);
        let jobs = jobs.work(&registrant);
        Self { registrant, handles: BTreeMap::new(), followers, _jobs: jobs, traffic, bug }
    }

    /// Registers itself, drops handles and overloads its client at random.
    pub(super) async fn churn(&mut self, until: Duration) {
        let world = self.registrant.world.clone();
        while world.elapsed() < until {
            let kind = Kind::ALL[world.random_below(Kind::ALL.len())];
            if world.random_below(10) == 0 {
                let client = self.registrant.supervisor.client();
                // A request is queued when it is called, so these are sent without being awaited.
                for _ in 0..50 {
                    drop(client.exists(BURST));
                }
            }
            if self.handles.remove(&kind).is_none() || world.random_below(2) == 0 {
                let registering = self.register(kind);
                if let Ok(Some(handle)) = timeout(3 * SECOND, registering).await {
                    self.handles.insert(kind, handle);
                }
            }
            world.random_pause(SECOND).await;
        }

        // A bug can only be found while the client is registered.
        if world.random_below(2) == 0 || self.bug.is_some() {
            self.register_all().await;
        }
    }

    /// Registers itself with all recipes for which it holds no handle.
    async fn register_all(&mut self) {
        for &kind in Kind::ALL {
            if !self.handles.contains_key(&kind)
                && let Some(handle) = self.register(kind).await
            {
                self.handles.insert(kind, handle);
            }
        }
    }

    async fn register(&self, kind: Kind) -> Option<Handle> {
        match self.bug {
            Some(bug) if kind == Kind::PersistentNode => Some(bug.register(&self.registrant)),
            _ => self.registrant.register(kind).await,
        }
    }

    pub(super) fn check_traffic(&self) {
        self.traffic.check(&self.registrant.name);
    }
}
