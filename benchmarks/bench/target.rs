//! The servers that are measured, and how to connect to them.

use znode::{Client, ConnectOptions};
use znode_benchmarks::Error;
use znode_testing::TestingServer;

use crate::constant;
use crate::options::{Options, Over};

/// A server that is measured.
pub(crate) enum Target {
    Embedded(Box<TestingServer>, Over),
    /// A server with constant replies, and whether it syncs the requests.
    Constant {
        address: String,
        is_synced: bool,
    },
    Other(String),
}

impl Target {
    /// Returns all servers that the options name.
    pub(crate) async fn all(options: &Options) -> Result<Vec<Self>, Error> {
        let mut targets = Vec::new();
        if !options.no_embedded {
            let server = Box::new(TestingServer::start().await?);
            targets.push(Self::Embedded(server, options.over));
        }
        if options.constant {
            let address = constant::start(options)?.to_string();
            targets.push(Self::Constant { address, is_synced: options.synced });
        }
        targets.extend(options.against.iter().cloned().map(Self::Other));
        Ok(targets)
    }

    pub(crate) fn name(&self) -> String {
        match self {
            Self::Embedded(_, Over::Tcp) => "embedded, TCP".into(),
            Self::Embedded(_, Over::Memory) => "embedded, in memory".into(),
            Self::Constant { is_synced: false, .. } => "constant replies".into(),
            Self::Constant { is_synced: true, .. } => "constant replies, synced".into(),
            Self::Other(connect_string) => connect_string.clone(),
        }
    }

    /// Opens a session.
    pub(crate) async fn connect(&self) -> Result<Client, Error> {
        let connect_string = match self {
            Self::Embedded(server, Over::Memory) => return Ok(server.connect().await?),
            Self::Embedded(server, Over::Tcp) => &server.connect_string(),
            Self::Constant { address, .. } | Self::Other(address) => address,
        };
        Ok(ConnectOptions::new().connect(connect_string).await?)
    }
}
