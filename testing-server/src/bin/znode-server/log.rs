//! Prints the log of the server on standard error, one line for each event.

use std::fmt::{self, Write as _};
use std::io::{self, Write as _};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level};
use tracing_subscriber::Registry;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::log_output::LogOutput;

/// How long the server waits until a line is written. That usually takes less than a millisecond.
const LINE_WAIT: Duration = Duration::from_millis(100);

/// How long the program waits at its end until the last lines are written.
const END_WAIT: Duration = Duration::from_secs(1);

/// The output of a program that runs a server.
static OUTPUT: OnceLock<LogOutput> = OnceLock::new();

/// Prints events of the level `INFO` and above. Has no effect if that was already requested.
///
/// # Errors
/// The operating system refuses a thread.
pub(super) fn to_standard_error() -> io::Result<()> {
    if OUTPUT.get().is_none() {
        let output = LogOutput::start(io::stderr(), LINE_WAIT, lost_lines)?;
        // Only the main thread calls this function, so both succeed.
        let _ = OUTPUT.set(output);
        let subscriber = Registry::default().with(StandardError).with(LevelFilter::INFO);
        let _ = tracing::subscriber::set_global_default(subscriber);
    }
    Ok(())
}

/// Writes text to standard error. If that is closed, the text is lost and the program continues.
pub(super) fn write(text: &str) {
    match OUTPUT.get() {
        Some(output) => output.write(text),
        None => _ = io::stderr().write_all(text.as_bytes()),
    }
}

/// Waits until everything is written, but not for long: the program must end even if nobody reads
/// its log.
pub(super) fn finish() {
    if let Some(output) = OUTPUT.get() {
        output.flush(END_WAIT);
    }
}

/// Writes each event as a line: first its message, then its fields.
struct StandardError;

impl Layer<Registry> for StandardError {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, Registry>) {
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
            "message" => text.insert_str(0, &format!("{value:?}")),
            // Writing into a string cannot fail.
            name => _ = write!(text, " {name}={value:?}"),
        });
        write(&line(*event.metadata().level(), &text));
    }
}

/// Returns the line that replaces a number of lines that were lost.
fn lost_lines(count: u64) -> String {
    let why = "log lines were lost because standard error was blocked";
    line(Level::WARN, &format!("{why} lines={count}"))
}

#[expect(clippy::disallowed_methods, reason = "an event is logged with its time")]
fn line(level: Level, text: &str) -> String {
    let time = Timestamp::try_from(SystemTime::now()).unwrap_or_default();
    format!("{time:.3} {level:5} {}\n", escape(text))
}

/// Escapes line ends, and the characters that could make a terminal show something else than the
/// text. Names in the text may come from clients.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '"' | '\'' | '\\' => escaped.push(c),
            _ => escaped.extend(c.escape_debug()),
        }
    }
    escaped
}
