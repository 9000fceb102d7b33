//! An interactive shell with the commands of ZooKeeper's `zkCli`.
//!
//! [`run`] reads from standard input: from a terminal with completion and a history, otherwise one
//! command a line. `docs/shell.md` describes the commands.

mod answer;
mod arguments;
mod commands;
mod completion;
mod error;
mod history_file;
mod interactive;
mod interpreter;
mod lines;
mod output;
mod script;
mod text;
mod usage;
mod watching;
mod words;

use std::io::{self, IsTerminal as _, Write};
use std::process::ExitCode;

use futures::Stream;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use znode::{Client, ConnectOptions};

use self::interpreter::{Interpreter, Target};
use self::output::Output;

/// Runs a shell on standard input and output. Closes the session when the shell ends.
///
/// With `json`, each answer is one JSON object on one line. The exit code is that of a failure if
/// the commands do not come from a terminal and one of them has failed.
///
/// The command `connect` without arguments needs to know the servers: set them with
/// [`Shell::connected_to`].
///
/// # Errors
/// Returns an error if standard input cannot be read, or if standard output cannot be written.
pub async fn run(client: Client, json: bool) -> io::Result<ExitCode> {
    Shell::new(client).json(json).run().await
}

/// A shell that was not started yet, and its settings.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use znode::ConnectOptions;
/// use znode_cli::shell::Shell;
///
/// let options = ConnectOptions::new();
/// let client = options.clone().connect("zk1:2181").await?;
/// Shell::new(client).connected_to("zk1:2181", options).run().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "a shell does nothing until it runs"]
pub struct Shell {
    client: Client,
    target: Option<Target>,
    is_json: bool,
}

impl Shell {
    /// Creates a shell for the session of a client.
    pub fn new(client: Client) -> Self {
        Self { client, target: None, is_json: false }
    }

    /// Sets the servers to which the client is connected, and the options of the connection. The
    /// command `connect` uses these options for these servers only, because they may contain
    /// credentials.
    pub fn connected_to(
        mut self,
        connect_string: impl Into<String>,
        options: ConnectOptions,
    ) -> Self {
        self.target = Some(Target { connect_string: connect_string.into(), options });
        self
    }

    /// Sets whether each answer is one JSON object on one line.
    pub fn json(mut self, enabled: bool) -> Self {
        self.is_json = enabled;
        self
    }

    /// Runs the shell on standard input and output, as [`run`] does.
    ///
    /// The shell runs on a thread of its own, which may block: a terminal may be stopped, or the
    /// reader of a pipe paused. The tasks of the client continue in the meantime, so that the
    /// session does not expire. If the future is dropped, the shell ends when its thread continues.
    ///
    /// # Errors
    /// As [`run`].
    pub async fn run(self) -> io::Result<ExitCode> {
        let runtime = Handle::current();
        let (_running, dropped) = oneshot::channel::<()>();
        let shell = move || {
            runtime.block_on(async move {
                tokio::select! {
                    biased;
                    _ = dropped => Ok(ExitCode::FAILURE),
                    ended = self.run_on_this_thread() => ended,
                }
            })
        };
        spawn_blocking(shell).await?
    }

    async fn run_on_this_thread(self) -> io::Result<ExitCode> {
        let mut output = Output::standard(self.is_json);
        let is_interactive = io::stdin().is_terminal();
        let mut interpreter = Interpreter::new(self.client, self.target, is_interactive);

        let ran = if is_interactive {
            // At a terminal, a failed command does not change the exit code.
            interactive::run(&mut interpreter, &mut output).await.map(|()| true)
        } else {
            script::run(&mut interpreter, script::standard_input(), &mut output).await
        };
        let ended = match ran {
            Ok(has_succeeded) => {
                interpreter.close(&mut output).await.map(|is_closed| has_succeeded && is_closed)
            }
            Err(error) => Err(error),
        };

        match ended {
            Ok(true) => Ok(ExitCode::SUCCESS),
            Ok(false) => Ok(ExitCode::FAILURE),
            // The program that reads the output has ended, as `head` does after some lines.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(ExitCode::FAILURE),
            Err(error) => Err(error),
        }
    }

    /// Executes these lines. Writes the answers to `answers`, and errors and warnings to `errors`.
    /// Closes the session after the last line, or after `quit`. Returns whether all commands have
    /// succeeded.
    ///
    /// The writers must not block, because they may run on the same thread as the client's tasks.
    ///
    /// # Errors
    /// Returns an error if a line cannot be read, or if an answer cannot be written.
    pub async fn run_lines(
        self,
        lines: impl Stream<Item = io::Result<String>>,
        answers: impl Write + Send,
        errors: impl Write + Send,
    ) -> io::Result<bool> {
        let mut output = Output::new(answers, errors, self.is_json);
        let mut interpreter = Interpreter::new(self.client, self.target, false);
        let has_succeeded = script::run(&mut interpreter, lines, &mut output).await?;
        Ok(interpreter.close(&mut output).await? && has_succeeded)
    }
}
