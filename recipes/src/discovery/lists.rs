//! Follows the instances of a service, and keeps those that may register again after an outage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt, pending, unfold};
use tokio::time::Instant;
use znode::{Client, State};

use super::instance::{ServiceInstance, ServiceType};
use super::instances::{Reader, plain};
use crate::error::RecipeError;
use crate::member::member_updates;
use crate::support::sessions::{Sessions, in_each_session};

/// How long the instances of a service may take to register again after they have lost their
/// sessions. Clients reconnect within a few seconds after an outage.
const REGISTERING_MAX: Duration = Duration::from_secs(10);

/// The shortest time without a connection that counts as an outage. It is half of the shortest
/// session timeout that servers grant by default.
const OUTAGE_MIN: Duration = Duration::from_secs(2);

type Instances = Vec<Arc<ServiceInstance>>;

/// The instances of a service, and the client that has read them and still follows them.
pub(super) struct InstanceList {
    pub(super) instances: Instances,
    pub(super) client: Client,
    /// Whether all these instances are registered. If not, some are expected to register again.
    pub(super) is_exact: bool,
}

/// The state of the stream that [`lists`] returns.
struct Lists {
    read: BoxStream<'static, Result<(Instances, Client), RecipeError>>,
    /// The client that has read the most recent list, unless an error has followed.
    client: Option<Client>,
    /// The states of this client, each with the time at which it was read.
    states: BoxStream<'static, (State, Instant)>,
    disconnected_at: Option<Instant>,
    roster: Roster,
}

/// The registered instances, and those from before an outage.
#[derive(Default)]
struct Roster {
    registered: Instances,
    /// The instances that have not registered again since the outage, by the names of their nodes.
    /// The node of a lost session can still exist, and is then deleted later.
    expected: BTreeMap<String, Expected>,
}

/// An instance from before an outage, and the time until which it may register again.
struct Expected {
    instance: Arc<ServiceInstance>,
    until: Instant,
}

/// Returns a stream of the instances of the service whose node is at `path`, now and after each
/// change. With a supervisor, the stream continues in each session.
pub(super) fn lists(
    sessions: Sessions,
    path: &Arc<str>,
) -> BoxStream<'static, Result<InstanceList, RecipeError>> {
    let path = Arc::clone(path);
    let read = in_each_session(sessions, move |client| {
        let (client, path, mut reader) = (plain(client), Arc::clone(&path), Reader::default());
        member_updates(&client, &path)
            .map(move |updates| Ok((reader.read(&path, updates?), client.clone())))
    });
    let lists = Lists {
        read,
        client: None,
        states: pending().boxed(),
        disconnected_at: None,
        roster: Roster::default(),
    };
    unfold(lists, |mut lists| async move { Some((lists.next().await?, lists)) }).fuse().boxed()
}

impl Lists {
    async fn next(&mut self) -> Option<Result<InstanceList, RecipeError>> {
        loop {
            // While the outage continues, the instances cannot register.
            let is_connected = self.client.is_some() && self.disconnected_at.is_none();
            let until =
                self.roster.expected.values().map(|it| it.until).min().filter(|_| is_connected);
            let timer = until.zip(self.client.as_ref().map(|client| client.runtime().clone()));
            let expired = async move {
                match timer {
                    Some((until, runtime)) => {
                        runtime.sleep_until(until).await;
                        until
                    }
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                Some((state, now)) = self.states.next() => self.note_state(state, now),
                read = self.read.next() => return Some(self.apply_read(read?)),
                until = expired => {
                    if self.roster.stop_expecting(until)
                        && let Some(client) = self.client.clone()
                    {
                        return Some(Ok(self.roster.listed(client)));
                    }
                }
            }
        }
    }

    fn note_state(&mut self, state: State, now: Instant) {
        if state != State::Connected {
            self.disconnected_at.get_or_insert(now);
        } else if self.disconnected_at.take().is_some_and(|since| now - since >= OUTAGE_MIN) {
            self.end_outage(now);
        }
    }

    fn apply_read(
        &mut self,
        read: Result<(Instances, Client), RecipeError>,
    ) -> Result<InstanceList, RecipeError> {
        let before = self.client.take();
        let (instances, client) = read?;
        if before.is_none_or(|before| before.state().is_terminal()) {
            let runtime = client.runtime().clone();
            self.states = client
                .states()
                .map(move |change| (change.state, runtime.now()))
                .chain(pending())
                .boxed();
            self.disconnected_at = None;
            self.end_outage(client.runtime().now());
        }
        self.client = Some(client.clone());
        self.roster.update(instances);
        Ok(self.roster.listed(client))
    }

    fn end_outage(&mut self, now: Instant) {
        self.roster.expect_all(now + REGISTERING_MAX);
    }
}

impl Roster {
    /// Records that each instance with an ephemeral node may have lost its session. An instance
    /// that is already missing gets no more time.
    fn expect_all(&mut self, until: Instant) {
        let is_dynamic = |it: &&Arc<ServiceInstance>| {
            matches!(it.service_type, ServiceType::Dynamic | ServiceType::DynamicSequential)
        };
        let dynamic = self.registered.iter().filter(is_dynamic);
        self.expected.extend(
            dynamic
                .map(|it| (it.origin.node.clone(), Expected { instance: Arc::clone(it), until })),
        );
    }

    /// Forgets the instances whose time is over at `now`. Returns whether one was missing.
    fn stop_expecting(&mut self, now: Instant) -> bool {
        let missing = self.missing().count();
        self.expected.retain(|_, it| it.until > now);
        self.missing().count() < missing
    }

    fn update(&mut self, registered: Instances) {
        for instance in &registered {
            let node = &instance.origin.node;
            match self.expected.get_mut(node) {
                Some(old) if old.instance.origin.czxid == instance.origin.czxid => {
                    old.instance = Arc::clone(instance);
                }
                _ => drop(self.expected.remove(node)),
            }
        }
        self.registered = registered;
    }

    fn missing(&self) -> impl Iterator<Item = &Arc<ServiceInstance>> {
        // An instance of the type `DynamicSequential` returns with its id, but another node.
        let ids: BTreeSet<_> = self.registered.iter().map(|it| &it.id).collect();
        self.expected.values().map(|it| &it.instance).filter(move |it| !ids.contains(&it.id))
    }

    fn listed(&self, client: Client) -> InstanceList {
        if self.expected.is_empty() {
            return InstanceList { instances: self.registered.clone(), client, is_exact: true };
        }
        let mut instances: Instances = self.missing().cloned().collect();
        let is_exact = instances.is_empty();
        instances.extend_from_slice(&self.registered);
        instances.sort_by(|one, other| one.key().cmp(&other.key()));
        InstanceList { instances, client, is_exact }
    }
}
