//! Runs servers until a signal or the end of standard input stops them.

use std::path::Path;
use std::{io, thread};

use tokio::runtime::{Handle, Runtime};
use tokio::sync::oneshot;
use znode_testing::{ClusterSpec, Config, InstanceSpec, TestingCluster, TestingServer};

use super::ending::Ending;
use super::pid_file::PidFile;
use super::{invalid_input, log, open_files, print, system_properties};

/// Runs the server that a configuration file describes.
pub(super) fn from_file(config: &Config) -> io::Result<()> {
    let data_dir = config.data_dir();
    let pid_file = PidFile::of(data_dir);
    if let Some(pid) = pid_file.obstacle() {
        let dir = data_dir.display();
        let advice = pid_file.advice();
        let runs = if advice.is_empty() { "already runs" } else { "may run" };
        return Err(io::Error::other(format!(
            "{dir}: process {pid} {runs} a server on this directory{advice}"
        )));
    }
    run(config.clone().into_spec(), Some(data_dir)).map_err(|error| located(config, error))
}

/// Adds the line of the configuration file to an error that starts with a key.
fn located(config: &Config, error: io::Error) -> io::Error {
    let text = error.to_string();
    let key = text.split(['=', ':']).next().unwrap_or_default();
    match config.position(key) {
        Some(position) => io::Error::new(error.kind(), format!("{position}: {text}")),
        None => error,
    }
}

/// Runs servers with their data in memory. System properties of the command line apply to each.
pub(super) fn in_memory(count: u64) -> io::Result<()> {
    log::to_standard_error()?;
    let properties = system_properties::of_command_line()?;
    let spec = InstanceSpec::new().system_properties(properties).map_err(invalid_input)?;
    if count == 1 {
        return run(spec, None);
    }
    runtime()?.block_on(async {
        let mut ending = Ending::by_signal_or_input()?;
        let cluster = TestingCluster::start_with(ClusterSpec::new(count).each(spec)).await?;
        print(&format!("{}\n", cluster.connect_string()))?;
        let reason = ending.wait().await;
        tracing::info!(reason, "stopping the servers");
        for id in cluster.ids() {
            cluster.stop(id).await;
        }
        Ok(())
    })
}

/// Runs one server. Without a data directory, the server also stops at the end of standard input.
fn run(spec: InstanceSpec, data_dir: Option<&Path>) -> io::Result<()> {
    log::to_standard_error()?;
    let runtime = runtime()?;
    let outcome = runtime.block_on(serve(spec, data_dir));
    // Nothing waits for a thread that still loads data.
    runtime.shutdown_background();
    outcome
}

async fn serve(spec: InstanceSpec, data_dir: Option<&Path>) -> io::Result<()> {
    // This comes before the address is printed: a program that reads the address may send a signal
    // at once.
    let mut ending = match data_dir {
        Some(_) => Ending::by_signal()?,
        None => Ending::by_signal_or_input()?,
    };

    let listens_everywhere =
        spec.plain_address().is_some_and(|address| address.ip().is_unspecified());
    let server = tokio::select! {
        started = start_on_thread(spec) => started?,
        reason = ending.wait() => {
            tracing::info!(reason, "stopping before the server has loaded its data");
            return Ok(());
        }
    };

    if listens_everywhere {
        tracing::info!("listening for clients on all addresses of this machine");
    }
    let _pid_file = data_dir.map(|dir| PidFile::of(dir).hold()).transpose()?;
    log_other_ports(&server);
    if data_dir.is_some() && server.admin_address().is_none() {
        tracing::info!(
            "no admin server is running; admin.enableServer=true turns it on; admin.serverAddress \
             and admin.serverPort set its address (127.0.0.1:8080 by default)"
        );
    }
    print(&format!("{}\n", server.connect_string()))?;

    let reason = tokio::select! {
        error = server.failed() => return Err(error),
        reason = ending.wait() => reason,
    };
    tracing::info!(reason, "stopping the server");
    server.stop().await;
    Ok(())
}

/// Starts a server on another thread. Loading the data can take minutes, and a signal must be
/// noticed meanwhile.
async fn start_on_thread(spec: InstanceSpec) -> io::Result<TestingServer> {
    let runtime = Handle::current();
    let (sender, started) = oneshot::channel();
    let start = move || {
        // The receiver was dropped if a signal has come first.
        let _ = sender.send(runtime.block_on(TestingServer::start_with(spec)));
    };

    thread::Builder::new().name("znode-start".to_owned()).spawn(start).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot start a thread to load the data: {error}"))
    })?;
    started.await.map_err(|_| io::Error::other("the thread that loads the data has panicked"))?
}

/// Creates the runtime of the servers, after this process may open as many files as possible.
fn runtime() -> io::Result<Runtime> {
    open_files::raise_limit();
    super::runtime::build()
}

/// Logs the addresses of the other ports: some may have been chosen by the system.
fn log_other_ports(server: &TestingServer) {
    if let Some(address) = server.secure_address() {
        tracing::info!(%address, "listening for clients with TLS");
    }
    if let Some(address) = server.admin_address() {
        tracing::info!(%address, "serving admin commands over HTTP");
    }
    if let Some(address) = server.metrics_address() {
        tracing::info!(%address, "serving metrics over HTTP");
    }
}
