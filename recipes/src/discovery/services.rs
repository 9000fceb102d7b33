//! `Discovery`: registers and finds services.

use std::pin::pin;
use std::sync::Arc;

use znode::__private::{ANCHOR, yield_on_error};
use znode::{Client, Supervisor};

use super::instance::{ServiceInstance, ServiceType};
use super::instances::{InstanceChanges, InstanceParser, uncompressed};
use super::provider::Provider;
use super::registration::Registration;
use super::strategy::Strategy;
use crate::error::RecipeError;
use crate::member::{NodeSpec, PersistentNode, child, read_children};
use crate::support::recipe_span::RecipeSpan;
use crate::support::retry::{empty_if_no_node, none_if_no_node};
use crate::support::sessions::Sessions;

/// Registers and finds the instances of services, which are stored at `<base>/<service>/<id>`, as
/// in Curator's discovery. Requires the `discovery` feature.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Discovery, ServiceInstance};
///
/// let discovery = Discovery::new(&client, "/services");
/// let instance = ServiceInstance::new("billing", "host-1").with_address("10.0.0.7");
/// let registration = discovery.register(instance.with_port(8080)).await?;
/// // … the service runs …
/// registration.unregister().await
/// # }
/// ```
///
/// An application that uses the service:
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Discovery, Strategy};
///
/// let discovery = Discovery::new(&client, "/services");
/// let billing = discovery.provider("billing", Strategy::round_robin())?;
/// match billing.instance().await? {
///     Some(instance) => println!("{:?}, port {:?}", instance.address, instance.port),
///     None => println!("the service has no instances"),
/// }
/// # Ok(())
/// # }
/// ```
///
/// The instances of a [`Client`] are unregistered when its session ends. A service that runs longer
/// than a session should use [`supervised`](Self::supervised).
#[derive(Debug, Clone)]
#[doc(alias = "ServiceDiscovery")]
pub struct Discovery {
    sessions: Sessions,
    base: Arc<str>,
}

impl Discovery {
    /// Creates a handle for the services below `base`. The path is validated when it is first used.
    pub fn new(client: &Client, base: impl Into<String>) -> Self {
        Self { sessions: Sessions::of_client(client), base: base.into().into() }
    }

    /// Creates a handle for the services below `base`, for applications that run longer than a
    /// session. Registrations, changes and providers continue in each new session of the
    /// supervisor.
    ///
    /// After a session has ended, each instance registers again with its most recently
    /// [updated](Registration::update) data. Until then, [`Registration::states`] reports
    /// [`NodeState::Interrupted`](crate::NodeState::Interrupted). While there is no session, a
    /// [`Provider`] still returns instances of its previous list, and [`Provider::is_current`]
    /// returns `false`. Instances that are missing in the new session stay in the list for up to 10
    /// seconds: they may have lost their sessions in the same outage, and register again.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use znode::{ConnectOptions, Supervisor};
    /// use znode_recipes::{Discovery, ServiceInstance, Strategy};
    ///
    /// let supervisor = Supervisor::connect(ConnectOptions::new(), "zk1,zk2,zk3").await?;
    /// let discovery = Discovery::supervised(&supervisor, "/services");
    /// let here = ServiceInstance::new("billing", "host-1").with_address("10.0.0.7");
    /// let _registration = discovery.register(here.with_port(8080)).await?;
    ///
    /// let provider = discovery.provider("mail", Strategy::round_robin())?;
    /// let instance = provider.instance().await?; // also while ZooKeeper is unreachable
    /// # Ok(())
    /// # }
    /// ```
    pub fn supervised(supervisor: &Supervisor, base: impl Into<String>) -> Self {
        Self { sessions: Sessions::of_supervisor(supervisor), base: base.into().into() }
    }

    /// Returns the path below which the services are stored.
    pub fn path(&self) -> &str {
        &self.base
    }

    /// Registers an instance, and waits until it is registered. If another session already has a
    /// `Dynamic` instance with the same id, first waits until the node of that instance is deleted.
    /// This wait is necessary, for example, after a restart of the process, while its previous
    /// session still exists.
    ///
    /// If another client deletes the node of a registered instance, this client creates the node
    /// again. The node stays in place when the connection is lost and the client reconnects.
    /// (Curator deletes and recreates each node after every reconnect.) If the type of the instance
    /// is `Static` or `Permanent`, and its node already exists, the data of this node is replaced.
    ///
    /// # Errors
    /// - `InvalidPath`, before anything is sent;
    /// - `InvalidArgument` if the name or the id is not a valid node name, or if the type of the
    ///   instance is `DynamicSequential`;
    /// - `Foreign` if the type of the instance is `Dynamic`, but a node that is not ephemeral
    ///   exists at its path;
    /// - `Client` with the client's own error, such as `NoAuth` or the end of the session. A
    ///   [supervised](Self::supervised) discovery waits for the next session instead.
    ///
    /// # Cancel safety
    /// If the future is dropped, an instance of type `Dynamic` is not registered. An instance of
    /// another type may still be registered.
    #[doc(alias = "registerService")]
    pub async fn register(&self, instance: ServiceInstance) -> Result<Registration, RecipeError> {
        RecipeSpan::begin("register", self.path()).run(pin!(self.create_instance(instance))).await
    }

    async fn create_instance(
        &self,
        instance: ServiceInstance,
    ) -> Result<Registration, RecipeError> {
        let path = child(&self.service_path(&instance.name)?, &instance.id)?;
        let data = instance.to_json()?;
        let spec = match instance.service_type {
            ServiceType::Dynamic => NodeSpec::EPHEMERAL.plain(),
            ServiceType::Static | ServiceType::Permanent => NodeSpec::PERSISTENT.plain(),
            ServiceType::DynamicSequential => {
                let message = "instances of type DynamicSequential can be read, but not registered";
                return Err(RecipeError::invalid_argument(&path, message));
            }
        };

        let node = PersistentNode::begin(self.sessions.at_current_session(), path, &data, spec)?;
        node.until_accepted().await?;
        Ok(Registration::new(node, instance))
    }

    /// Returns the names of all services in alphabetical order. The names come from the server to
    /// which this client is connected, so the newest changes can be missing. A service that has no
    /// instances any more is still included for a while. If a `Static` or `Permanent` instance has
    /// created the service's node, that node stays until the application deletes it.
    ///
    /// ```no_run
    /// # use znode_recipes::{Discovery, RecipeError};
    /// # async fn example(discovery: Discovery) -> Result<(), RecipeError> {
    /// println!("the services below {}:", discovery.path());
    /// for name in discovery.names().await? {
    ///     println!("{name}: {} instances", discovery.instances(&name).await?.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidPath`, before anything is sent; `Client` with the client's own error.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    #[doc(alias = "queryForNames")]
    pub async fn names(&self) -> Result<Vec<String>, RecipeError> {
        yield_on_error(znode::path::validate(&self.base))
            .await
            .map_err(RecipeError::invalid_path)?;

        let client = self.client().await;
        let listed = client.retry_idempotent(|| client.get_children(&self.base)).await;
        let mut names =
            empty_if_no_node(listed).map_err(|error| RecipeError::client(&self.base, error))?;
        names.retain(|name| name != ANCHOR);
        names.sort_unstable();
        Ok(names)
    }

    /// Returns the instances of a service in the order of their ids. Sends one request for the
    /// list, and one for each instance. To choose an instance for each of many requests, use a
    /// [`provider`](Self::provider) instead.
    ///
    /// The list comes from the server to which this client is connected, so the newest changes can
    /// be missing. It leaves out nodes that the client has no permission to read, and nodes that do
    /// not contain a valid instance. For these, a warning is logged.
    ///
    /// # Errors
    /// As [`names`](Self::names). Also `InvalidArgument` if `name` is not a valid node name.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    #[doc(alias = "queryForInstances")]
    pub async fn instances(&self, name: &str) -> Result<Vec<Arc<ServiceInstance>>, RecipeError> {
        let path = yield_on_error(self.service_path(name)).await?;
        let result = read_children(&self.client().await, &path).await;
        let children = result.map_err(|error| RecipeError::client(&path, error))?;

        let updates = children.into_iter().map(|(name, child)| (name, Some(child)));
        Ok(InstanceParser::default().apply(&path, updates.collect()))
    }

    /// Returns the instance with the given `id` of the service `name`, or `None` if there is no
    /// such instance.
    ///
    /// # Errors
    /// As [`instances`](Self::instances). Also `Foreign` if the node does not contain a valid
    /// instance.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    #[doc(alias = "queryForInstance")]
    pub async fn instance(
        &self,
        name: &str,
        id: &str,
    ) -> Result<Option<ServiceInstance>, RecipeError> {
        let path = self.service_path(name).and_then(|service| child(&service, id));
        let path = yield_on_error(path).await?;
        let client = self.client().await;
        let read = client.retry_idempotent(|| client.get_data(&path)).await;
        let node = none_if_no_node(read).map_err(|error| RecipeError::client(&path, error))?;
        let Some((data, stat)) = node else { return Ok(None) };

        let instance = ServiceInstance::from_node(id, &data, stat.czxid);
        instance.map(Some).map_err(|reason| RecipeError::foreign(&path, reason))
    }

    /// Returns a stream of the instances of a service: first the current instances, and then all
    /// instances again after each change. The requests for a change
    /// [do not grow](znode::manual::recipes#large-groups) with the number of instances. If a node
    /// does not contain a valid instance, the node is ignored, and a warning is logged.
    ///
    /// ```no_run
    /// # use znode_recipes::{Discovery, RecipeError};
    /// # async fn example(discovery: Discovery) -> Result<(), RecipeError> {
    /// let mut changes = discovery.changes("billing")?;
    /// while let Some(instances) = changes.recv().await {
    ///     println!("{} instances", instances?.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidPath`, or `InvalidArgument` if `name` is not a valid node name.
    #[doc(alias = "serviceCacheBuilder")]
    pub fn changes(&self, name: &str) -> Result<InstanceChanges, RecipeError> {
        let sessions = self.sessions.at_current_session();
        let path = self.service_path(name)?;
        Ok(InstanceChanges::new(sessions, &path.into()))
    }

    /// Returns a provider, which chooses an instance of a service for each request. The provider
    /// follows the instances in the background, so a choice takes no request to ZooKeeper. Create
    /// one provider for a service, and use it for all requests.
    ///
    /// # Errors
    /// As [`changes`](Self::changes).
    #[doc(alias = "serviceProviderBuilder")]
    pub fn provider(&self, name: &str, strategy: Strategy) -> Result<Provider, RecipeError> {
        let path = self.service_path(name)?;
        Ok(Provider::new(self.sessions.at_current_session(), path.into(), strategy))
    }

    /// Returns the client of the current session.
    async fn client(&self) -> Client {
        uncompressed(&self.sessions.reader().await)
    }

    fn service_path(&self, name: &str) -> Result<String, RecipeError> {
        child(&self.base, name)
    }
}
