//! Shared code of the examples: the connection to an ensemble, and a log with times.

mod cable;

use std::env;

use tokio::time::Instant;
use znode::{Client, ConnectOptions};
use znode_testing::TestingServer;

pub use cable::Cable;

/// The session timeout of the examples. It is the shortest one that Apache's servers grant with
/// their sample configuration, so that sessions soon end without their connection.
const SESSION: std::time::Duration = std::time::Duration::from_secs(4);

/// Any error of an example.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The ensemble that an example uses: an external one, or a server in this process.
pub struct Ensemble {
    connect_string: String,
    /// Stops when it is dropped.
    embedded: Option<TestingServer>,
}

impl Ensemble {
    /// Returns the ensemble at `ZNODE_CONNECT` (`host:port[,host:port…][/chroot]`), or starts an
    /// embedded server.
    ///
    /// A chroot is created if it does not exist.
    ///
    /// # Errors
    /// The server cannot be started or reached.
    pub async fn from_env() -> Result<Self, Error> {
        let named = env::var("ZNODE_CONNECT").ok().filter(|servers| !servers.is_empty());
        let Some(connect_string) = named else {
            let server = TestingServer::start().await?;
            return Ok(Self { connect_string: server.connect_string(), embedded: Some(server) });
        };
        let options = ConnectOptions::new().create_chroot(true);
        options.connect(&connect_string).await?.close().await?;
        Ok(Self { connect_string, embedded: None })
    }

    /// Returns the connect string for clients.
    pub fn connect_string(&self) -> &str {
        &self.connect_string
    }

    /// Returns the embedded server, if there is one.
    pub fn embedded(&self) -> Option<&TestingServer> {
        self.embedded.as_ref()
    }

    /// Returns a description for the log.
    pub fn describe(&self) -> String {
        let kind = if self.embedded.is_some() { "embedded server" } else { "ensemble" };
        format!("{kind} at {}", self.connect_string)
    }

    /// Opens a session.
    ///
    /// # Errors
    /// Those of [`ConnectOptions::connect`].
    pub async fn connect(&self, options: ConnectOptions) -> Result<Client, znode::Error> {
        options.connect(&self.connect_string).await
    }

    /// Creates a node for one run of an example, below which its clients work.
    ///
    /// # Errors
    /// The ensemble cannot be reached, or refuses the request.
    pub async fn home(&self, program: &str) -> Result<String, Error> {
        let client = self.connect(ConnectOptions::new()).await?;
        let name = format!("/{program}-");
        let home = client.create(&name, "", znode::CreateMode::PersistentSequential).await?;
        client.close().await?;
        Ok(home.path)
    }

    /// Opens a session whose `/` is the node `home`, which [`home`](Self::home) has created. The
    /// session ends soon after its connection was lost.
    ///
    /// # Errors
    /// Those of [`ConnectOptions::connect`].
    pub async fn connect_at(&self, home: &str, cable: &Cable) -> Result<Client, Error> {
        let options = ConnectOptions::new().session_timeout(SESSION).connector(cable.clone());
        Ok(self.connect(options).await?.with_chroot(home)?)
    }
}

/// Prints events with the time since the start.
#[derive(Debug, Clone, Copy)]
pub struct Timeline {
    start: Instant,
}

impl Timeline {
    /// Starts now.
    #[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
    pub fn start() -> Self {
        Self { start: Instant::now() }
    }

    /// Prints an event.
    pub fn say(&self, who: &str, what: impl AsRef<str>) {
        println!(
            "{:>8.1} ms  {who:<12} {}",
            self.start.elapsed().as_secs_f64() * 1e3,
            what.as_ref()
        );
    }
}
