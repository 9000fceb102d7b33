//! Follows the instances of a service, and keeps those that may register again after an outage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt, pending, unfold};
use tokio::time::Instant;
use znode::__private::ClientInternals;
use znode::{Client, State};

use super::instance::{ServiceInstance, ServiceType};
use super::instances::{InstanceParser, uncompressed};
use crate::error::RecipeError;
use crate::member::member_updates;
use crate::support::sessions::{Sessions, in_each_session};

/// How long the instances of a service may take to register again after they have lost their
/// sessions. Clients reconnect within a few seconds after an outage.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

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
struct ListStream {
    /// The registered instances after each change, with the client that has read them.
    updates: BoxStream<'static, Result<(Instances, Client), RecipeError>>,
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

/// An instance from before an outage, and its deadline for registering again.
struct Expected {
    instance: Arc<ServiceInstance>,
    deadline: Instant,
}

/// Returns a stream of the instances of the service whose node is at `path`, now and after each
/// change. With a supervisor, the stream continues in each session.
pub(super) fn lists(
    sessions: Sessions,
    path: &Arc<str>,
) -> BoxStream<'static, Result<InstanceList, RecipeError>> {
    let path = Arc::clone(path);
    let updates = in_each_session(sessions, move |client| {
        let client = uncompressed(client);
        let path = Arc::clone(&path);
        let mut parser = InstanceParser::default();
        member_updates(&client, &path).map(move |updates| {
            let instances = parser.apply(&path, updates?);
            Ok((instances, client.clone()))
        })
    });

    let stream = ListStream {
        updates,
        client: None,
        states: pending().boxed(),
        disconnected_at: None,
        roster: Roster::default(),
    };
    let lists = unfold(stream, |mut stream| async move {
        let list = stream.next().await?;
        Some((list, stream))
    });
    lists.fuse().boxed()
}

impl ListStream {
    /// Waits until the registered instances change, or a missing instance runs out of time.
    async fn next(&mut self) -> Option<Result<InstanceList, RecipeError>> {
        loop {
            // While the outage continues, the instances cannot register, so no deadline expires.
            let timer = if let Some(client) = &self.client
                && self.disconnected_at.is_none()
                && let Some(deadline) = self.roster.next_deadline()
            {
                Some((deadline, client.runtime().clone()))
            } else {
                None
            };
            let expiry = async move {
                let Some((deadline, runtime)) = timer else { return std::future::pending().await };
                runtime.sleep_until(deadline).await;
                deadline
            };

            tokio::select! {
                biased;
                Some((state, now)) = self.states.next() => self.handle_state(state, now),
                update = self.updates.next() => return Some(self.handle_update(update?)),
                deadline = expiry => {
                    // The list changes only if an expired instance was still missing.
                    let has_changed = self.roster.expire(deadline);
                    if has_changed && let Some(client) = self.client.clone() {
                        return Some(Ok(self.roster.list(client)));
                    }
                }
            }
        }
    }

    /// Measures how long the client is disconnected, to recognize an outage.
    fn handle_state(&mut self, state: State, now: Instant) {
        if state != State::Connected {
            self.disconnected_at.get_or_insert(now);
            return;
        }

        let Some(disconnected_at) = self.disconnected_at.take() else { return };
        if now - disconnected_at >= OUTAGE_MIN {
            self.end_outage(now);
        }
    }

    /// Stores the registered instances, and returns the resulting list.
    fn handle_update(
        &mut self,
        update: Result<(Instances, Client), RecipeError>,
    ) -> Result<InstanceList, RecipeError> {
        // After an error, no client follows the instances.
        let previous_client = self.client.take();
        let (instances, client) = update?;

        // The first list after an error or in a new session ends an outage.
        if previous_client.is_none_or(|previous| previous.state().is_terminal()) {
            let runtime = client.runtime().clone();
            let states = client.states().map(move |change| (change.state, runtime.now()));
            self.states = states.chain(pending()).boxed();
            self.disconnected_at = None;
            self.end_outage(client.runtime().now());
        }

        self.client = Some(client.clone());
        self.roster.update(instances);
        Ok(self.roster.list(client))
    }

    fn end_outage(&mut self, now: Instant) {
        self.roster.expect_all(now + GRACE_PERIOD);
    }
}

impl Roster {
    /// Records that each instance with an ephemeral node may have lost its session. An instance
    /// that is already missing gets no more time.
    fn expect_all(&mut self, deadline: Instant) {
        for instance in &self.registered {
            if matches!(
                instance.service_type,
                ServiceType::Dynamic | ServiceType::DynamicSequential
            ) {
                let expected = Expected { instance: Arc::clone(instance), deadline };
                self.expected.insert(instance.origin.node.clone(), expected);
            }
        }
    }

    /// Returns the earliest deadline of an expected instance.
    fn next_deadline(&self) -> Option<Instant> {
        self.expected.values().map(|expected| expected.deadline).min()
    }

    /// Forgets the instances whose deadline has passed at `now`. Returns whether one was missing.
    fn expire(&mut self, now: Instant) -> bool {
        let missing_before = self.missing().count();
        self.expected.retain(|_, expected| expected.deadline > now);
        self.missing().count() < missing_before
    }

    /// Replaces the registered instances.
    fn update(&mut self, registered: Instances) {
        for instance in &registered {
            let node = &instance.origin.node;
            let Some(expected) = self.expected.get_mut(node) else { continue };
            if expected.instance.origin.czxid == instance.origin.czxid {
                // This is still the node from before the outage, which may be deleted later.
                expected.instance = Arc::clone(instance);
            } else {
                // The instance has registered again.
                self.expected.remove(node);
            }
        }
        self.registered = registered;
    }

    /// Returns the expected instances that are not registered.
    fn missing(&self) -> impl Iterator<Item = &Arc<ServiceInstance>> {
        // An instance of the type `DynamicSequential` returns with its id, but another node.
        let ids: BTreeSet<_> = self.registered.iter().map(|instance| &instance.id).collect();
        let expected = self.expected.values().map(|expected| &expected.instance);
        expected.filter(move |instance| !ids.contains(&instance.id))
    }

    /// Returns the registered and the missing instances, in the order of their keys.
    fn list(&self, client: Client) -> InstanceList {
        if self.expected.is_empty() {
            return InstanceList { instances: self.registered.clone(), client, is_exact: true };
        }

        let mut instances: Instances = self.missing().cloned().collect();
        let is_exact = instances.is_empty();
        instances.extend_from_slice(&self.registered);
        instances.sort_by(|left, right| left.key().cmp(&right.key()));
        InstanceList { instances, client, is_exact }
    }
}
