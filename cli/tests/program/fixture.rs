//! Starts what each test needs: the program, and a server on which the test has its own node.

use std::env;
use std::panic::Location;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::time::timeout;
use znode::{Client, CreateMode};
use znode_testing::{InstanceSpec, TestingServer};

/// The time limit for each step of a test, so that a test fails instead of hanging. A step that
/// exports dozens of megabytes takes seconds, and more than a minute on a very busy machine.
const GUARD: Duration = Duration::from_secs(300);

/// The digest of the user `super` with the password `secret`, in the format of `superDigest`.
pub(crate) const SUPER: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// A server, and the node on it below which one test works.
pub(crate) struct Fixture {
    /// `host:port/node`.
    connect_string: String,
    /// The server that the test has started. `None` if `ZNODE_TEST_CONNECT` names another server.
    server: Option<TestingServer>,
}

/// The exit code and the output of a finished program.
#[derive(Debug)]
pub(crate) struct Ran {
    pub(crate) code: i32,
    pub(crate) out: Vec<u8>,
    pub(crate) errors: String,
}

/// A running program. Dropping this value kills it.
pub(crate) struct Running {
    pub(crate) child: Child,
    out: Lines<BufReader<ChildStdout>>,
    errors: Lines<BufReader<ChildStderr>>,
}

/// Waits for a future. If it takes longer than [`GUARD`], the test fails at the line of the caller.
#[track_caller]
pub(crate) fn soon<F: Future>(what: F) -> impl Future<Output = F::Output> {
    let caller = Location::caller();
    async move {
        match timeout(GUARD, what).await {
            Ok(output) => output,
            Err(_) => panic!("no result within {GUARD:?} at {caller}"),
        }
    }
}

/// Waits until a condition holds that other processes bring about, and of which nothing notifies.
#[cfg(target_os = "linux")]
#[track_caller]
pub(crate) fn until(mut holds: impl FnMut() -> bool) -> impl Future<Output = ()> {
    soon(async move {
        let mut looks = tokio::time::interval(Duration::from_millis(2));
        while !holds() {
            looks.tick().await;
        }
    })
}

/// Returns a command that runs the program with these arguments, and without the settings of the
/// user who runs the tests.
pub(crate) fn program(arguments: &[&str]) -> Command {
    without_settings(env!("CARGO_BIN_EXE_znode"), arguments)
}

fn without_settings(program: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        if name.to_string_lossy().starts_with("ZNODE_") {
            command.env_remove(name);
        }
    }
    command.env("HOME", "/nonexistent").args(arguments).kill_on_drop(true);
    // Interrupted imports keep their input there.
    command.env("TMPDIR", env!("CARGO_TARGET_TMPDIR"));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs the program to its end.
#[track_caller]
pub(crate) fn run(mut command: Command, input: &[u8]) -> impl Future<Output = Ran> {
    soon(async move {
        let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        let write = async move {
            // The program may end before it has read everything.
            let _ = stdin.write_all(input).await;
        };
        let ((), output) = tokio::join!(write, child.wait_with_output());
        let output = output.unwrap();
        let code = output.status.code().unwrap_or_else(|| panic!("{}", output.status));
        Ran { code, out: output.stdout, errors: String::from_utf8(output.stderr).unwrap() }
    })
}

impl Ran {
    /// Returns the text that the program has printed. Fails the test if the program has failed.
    #[track_caller]
    pub(crate) fn text(&self) -> &str {
        assert_eq!((self.code, &self.errors[..]), (0, ""));
        str::from_utf8(&self.out).unwrap()
    }

    /// Returns the JSON values that the program has printed, one on each line.
    #[track_caller]
    pub(crate) fn json(&self) -> Vec<Value> {
        let text = str::from_utf8(&self.out).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Checks that the program has failed with this exit code, and with a message that contains
    /// `part`.
    #[track_caller]
    pub(crate) fn failed(&self, code: i32, part: &str) {
        assert!(self.code == code && self.errors.contains(part), "{code}, {part:?}: {self:?}");
    }
}

impl Running {
    pub(crate) fn start(mut command: Command) -> Self {
        let mut child = command.spawn().unwrap();
        let out = BufReader::new(child.stdout.take().unwrap()).lines();
        let errors = BufReader::new(child.stderr.take().unwrap()).lines();
        Self { child, out, errors }
    }

    /// Waits for the next line of standard output, and returns it.
    pub(crate) async fn line(&mut self) -> String {
        soon(self.out.next_line()).await.unwrap().expect("the program goes on")
    }

    /// Waits for the next line of standard error, and returns it.
    pub(crate) async fn message(&mut self) -> String {
        soon(self.errors.next_line()).await.unwrap().expect("the program has a message")
    }

    /// Waits for a line of standard error that contains `part`. The supervised command may print
    /// other lines before.
    #[cfg(target_os = "linux")]
    pub(crate) async fn message_with(&mut self, part: &str) -> String {
        loop {
            let message = self.message().await;
            if message.contains(part) {
                return message;
            }
        }
    }

    #[cfg(unix)]
    pub(crate) fn signal(&self, name: &str) {
        znode_tests::support::send_signal(self.child.id().expect("it runs"), name).unwrap();
    }

    /// Waits for the end of the program, and returns its exit code.
    pub(crate) async fn code(&mut self) -> i32 {
        soon(self.child.wait()).await.unwrap().code().expect("it was not killed")
    }

    /// Waits for the end of the program, and returns the signal of which it has died.
    #[cfg(unix)]
    pub(crate) async fn died_of(&mut self) -> i32 {
        let status = soon(self.child.wait()).await.unwrap();
        std::os::unix::process::ExitStatusExt::signal(&status).unwrap_or_else(|| panic!("{status}"))
    }
}

impl Fixture {
    /// Uses the server that `ZNODE_TEST_CONNECT` names, or starts one.
    pub(crate) async fn start() -> Self {
        match env::var("ZNODE_TEST_CONNECT") {
            Ok(address) => Self::at(&address, None).await,
            Err(_) => Self::with_own_server().await,
        }
    }

    /// Starts a server that the test can stop.
    pub(crate) async fn with_own_server() -> Self {
        Self::with_spec(InstanceSpec::new().super_digest(SUPER)).await
    }

    pub(crate) async fn with_spec(spec: InstanceSpec) -> Self {
        let server = TestingServer::start_with(spec).await.unwrap();
        Self::at(&server.connect_string(), Some(server)).await
    }

    async fn at(address: &str, server: Option<TestingServer>) -> Self {
        let client = soon(Client::connect(address)).await.unwrap();
        let root = client.create("/cli-", "", CreateMode::PersistentSequential);
        let root = soon(root).await.unwrap().path;
        soon(client.close()).await.unwrap();
        Self { connect_string: format!("{address}{root}"), server }
    }

    pub(crate) fn connect_string(&self) -> &str {
        &self.connect_string
    }

    /// Returns the server that the test has started.
    pub(crate) fn server(&self) -> &TestingServer {
        self.server.as_ref().expect("the fixture comes from `with_own_server`")
    }

    pub(crate) async fn client(&self) -> Client {
        soon(Client::connect(&self.connect_string)).await.unwrap()
    }

    /// Returns a command that runs the program with these arguments on this server.
    pub(crate) fn program(&self, arguments: &[&str]) -> Command {
        let mut command = program(arguments);
        command.env("ZNODE_CONNECT", &self.connect_string);
        command
    }

    /// Returns a command that runs another program, such as a shell. There, `$ZNODE` is the program
    /// under test, which uses this server.
    #[cfg(target_os = "linux")]
    pub(crate) fn other(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = without_settings(program, arguments);
        command
            .env("ZNODE", env!("CARGO_BIN_EXE_znode"))
            .env("ZNODE_CONNECT", &self.connect_string);
        command
    }

    #[track_caller]
    pub(crate) fn run(&self, arguments: &[&str]) -> impl Future<Output = Ran> + use<> {
        run(self.program(arguments), b"")
    }

    #[track_caller]
    pub(crate) fn run_with<'a>(
        &self,
        arguments: &[&str],
        input: &'a [u8],
    ) -> impl Future<Output = Ran> + use<'a> {
        run(self.program(arguments), input)
    }

    /// Runs a command that must succeed, and returns what it prints.
    pub(crate) async fn ok(&self, arguments: &[&str]) -> String {
        let ran = self.run(arguments).await;
        ran.text().to_owned()
    }
}

/// Returns a text as the `>` of Windows PowerShell saves it: in UTF-16LE with a byte order mark,
/// and with CR LF.
pub(crate) fn saved_by_powershell(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}
