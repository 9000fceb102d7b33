//! Reads commands from a user at a terminal.

use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use rustyline::error::ReadlineError;
use rustyline::history::MemHistory;
use rustyline::{CompletionType, Config, Editor, ExternalPrinter};
use tokio::task::spawn_blocking;

use super::completion::Completion;
use super::history_file::{HistoryFile, LINES_MAX, is_kept};
use super::interpreter::{Interpreter, Outcome};
use super::output::Output;
use super::text;
use super::watching::Notice;

/// The maximum number of events that wait for the terminal. Further events are not shown.
const NOTICES_MAX: usize = 1000;

/// The line editor, and the lines that were typed before.
struct Terminal {
    editor: Editor<Completion, MemHistory>,
    /// Prints text above the line that is being typed. `None` if the terminal cannot do that.
    printer: Option<SyncSender<String>>,
    /// The file with the lines of earlier shells. `None` if there is no such file, or if it cannot
    /// be used.
    history: Option<HistoryFile>,
}

/// Reads lines from the terminal and executes them, until the user types `quit` or ends the input.
///
/// # Errors
/// Returns an error if the terminal cannot be used.
pub(super) async fn run(interpreter: &mut Interpreter, output: &mut Output<'_>) -> io::Result<()> {
    let mut terminal = Terminal::open(output)?;
    if !output.is_json() {
        let place = interpreter.place();
        output.line(&format!(
            "Connected to {place}; `help` lists the commands, Tab completes commands and paths"
        ))?;
    }

    loop {
        output.flush()?;
        let (returned, line) = read_line(terminal, interpreter, output).await?;
        terminal = returned;
        let line = match line {
            Ok(line) => line,
            // Ctrl-C discards the line.
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(()),
            Err(error) => return Err(into_io(error)),
        };

        terminal.remember(&line, output)?;
        if execute(interpreter, &line, output).await? == Outcome::Quit {
            return Ok(());
        }
    }
}

impl Terminal {
    fn open(output: &mut Output<'_>) -> io::Result<Self> {
        let mut editor = open_editor().map_err(into_io)?;
        let printer = editor.create_external_printer().map(print_above).ok();
        let mut history = HistoryFile::of_user();
        match history.as_ref().map_or(Ok(Vec::new()), HistoryFile::load) {
            Ok(lines) => {
                for line in lines {
                    editor.add_history_entry(line).map_err(into_io)?;
                }
            }
            Err(error) => {
                history = None;
                output.note(&format!("The command history cannot be read: {error}"))?;
            }
        }
        Ok(Self { editor, printer, history })
    }

    /// Adds a line to the history, unless it may contain a password or begins with a space.
    fn remember(&mut self, line: &str, output: &mut Output<'_>) -> io::Result<()> {
        if !is_kept(line) {
            return Ok(());
        }
        self.editor.add_history_entry(line).map_err(into_io)?;
        let added = self.history.as_ref().map_or(Ok(()), |history| history.add(line));
        if let Err(error) = added {
            self.history = None;
            output.note(&format!("The command history cannot be saved: {error}"))?;
        }
        Ok(())
    }
}

/// Reads a line on a thread of its own. Shows the events that arrive in the meantime.
async fn read_line(
    mut terminal: Terminal,
    interpreter: &mut Interpreter,
    output: &mut Output<'_>,
) -> io::Result<(Terminal, rustyline::Result<String>)> {
    terminal.editor.set_helper(Some(Completion::new(interpreter.client())));
    let printer = terminal.printer.clone();
    let prompt = interpreter.prompt();
    let mut reading = spawn_blocking(move || {
        let line = terminal.editor.readline(&prompt);
        (terminal, line)
    });
    loop {
        tokio::select! {
            read = &mut reading => return Ok(read?),
            Some(notice) = interpreter.next_notice() => show(&notice, printer.as_ref(), output)?,
        }
    }
}

/// Executes a line. If the user presses Ctrl-C, stops waiting for the answer.
async fn execute(
    interpreter: &mut Interpreter,
    line: &str,
    output: &mut Output<'_>,
) -> io::Result<Outcome> {
    let outcome = tokio::select! {
        outcome = interpreter.run(line, output) => Some(outcome),
        Ok(()) = tokio::signal::ctrl_c() => None,
    };
    let Some(outcome) = outcome else {
        output.note("Interrupted; the server may still execute the command")?;
        return Ok(Outcome::Failed);
    };
    outcome
}

fn open_editor() -> rustyline::Result<Editor<Completion, MemHistory>> {
    let config = Config::builder()
        .completion_type(CompletionType::List)
        .max_history_size(LINES_MAX)?
        .build();
    let history = MemHistory::with_config(&config);
    Editor::with_history(config, history)
}

/// Shows an event above the line that is being typed.
fn show(
    notice: &Notice,
    printer: Option<&SyncSender<String>>,
    output: &mut Output<'_>,
) -> io::Result<()> {
    let Some(printer) = printer else {
        output.notice(notice)?;
        return output.flush();
    };
    let text = match output.is_json() {
        true => text::json(&notice.value()),
        false => text::for_terminal(&notice.to_string()).into_owned(),
    };
    // When the terminal is slower than the events, the surplus is not shown.
    let _ = printer.try_send(text + "\n");
    Ok(())
}

/// Starts a thread that prints text above the line that is being typed, and returns the channel to
/// this thread. When the user has just ended a line, the line editor blocks the printing thread
/// until the next line begins.
fn print_above(mut printer: impl ExternalPrinter + Send + 'static) -> SyncSender<String> {
    let (sender, texts) = sync_channel(NOTICES_MAX);
    thread::spawn(move || {
        for text in texts {
            if printer.print(text).is_err() {
                break;
            }
        }
    });
    sender
}

fn into_io(error: ReadlineError) -> io::Error {
    match error {
        ReadlineError::Io(error) => error,
        error => io::Error::other(error),
    }
}
