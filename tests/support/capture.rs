//! Records the events and spans of `tracing`.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};
use std::sync::{Arc, LazyLock, Mutex};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::DefaultGuard;
use tracing::{Dispatch, Event, Metadata};
use tracing_subscriber::Registry;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

/// A second subscriber, which lives as long as the process.
///
/// When `tracing` reaches a call site for the first time and knows only one subscriber, it asks the
/// current thread's subscriber whether it is interested. If that thread has none, the call site is
/// disabled for all threads, so a test without a capture would suppress lines in another test's
/// capture. With two or more subscribers, `tracing` asks each of them.
static SECOND: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(Registry::default()));

/// What a thread has traced. Clones share it.
#[derive(Clone, Default)]
pub struct Capture {
    text: Arc<Mutex<String>>,
    spans: Arc<Mutex<Vec<(Id, RecordedSpan)>>>,
}

/// One span.
#[derive(Debug, Clone, Default)]
pub struct RecordedSpan {
    /// The name that OpenTelemetry shows: the field `otel.name` if there is one.
    pub name: String,
    /// The name of the parent; empty if there is none.
    pub parent: String,
    /// The latest value of each field.
    pub fields: BTreeMap<&'static str, String>,
    /// Whether its last handle was dropped, and its children have ended.
    pub has_ended: bool,
}

impl Capture {
    /// Records all that this thread traces until the guard is dropped.
    pub fn start() -> (Self, DefaultGuard) {
        Self::up_to(LevelFilter::TRACE)
    }

    /// Records what this thread traces up to `level` until the guard is dropped.
    pub fn up_to(level: LevelFilter) -> (Self, DefaultGuard) {
        LazyLock::force(&SECOND);
        let capture = Self::default();
        let subscriber = Registry::default().with(capture.clone()).with(level);
        (capture, tracing::subscriber::set_default(subscriber))
    }

    /// Returns one line for each event, each span, and each later value of a span.
    pub fn text(&self) -> String {
        self.text.lock().unwrap().clone()
    }

    /// Returns all spans, in the order in which they began.
    pub fn spans(&self) -> Vec<RecordedSpan> {
        self.spans.lock().unwrap().iter().map(|(_, span)| span.clone()).collect()
    }

    fn line(&self, metadata: &Metadata<'_>, fields: &impl RecordFields) {
        let mut text = self.text.lock().unwrap();
        write!(text, "{} {}:", metadata.level(), metadata.target()).unwrap();
        fields.record(&mut |field: &Field, value: &dyn Debug| {
            write!(text, " {field}={value:?}").unwrap();
        });
        text.push('\n');
    }

    /// Calls `visit` with the newest span that has this id, because ids are used again.
    fn span<T>(&self, id: &Id, visit: impl FnOnce(&mut RecordedSpan) -> T) -> T {
        visit(&mut self.spans.lock().unwrap().iter_mut().rfind(|(its, _)| its == id).unwrap().1)
    }
}

impl Layer<Registry> for Capture {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, Registry>) {
        self.line(event.metadata(), event);
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, Registry>) {
        self.line(attributes.metadata(), attributes);
        let name = attributes.metadata().name().to_owned();
        let mut span = RecordedSpan { name, ..RecordedSpan::default() };
        if let Some(parent) = context.span(id).unwrap().parent() {
            span.parent = self.span(&parent.id(), |parent| parent.name.clone());
        }
        attributes.record(&mut span);
        self.spans.lock().unwrap().push((id.clone(), span));
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, Registry>) {
        self.line(context.metadata(id).unwrap(), values);
        self.span(id, |span| values.record(span));
    }

    fn on_close(&self, id: Id, _: Context<'_, Registry>) {
        self.span(&id, |span| span.has_ended = true);
    }
}

impl Visit for RecordedSpan {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "otel.name" => self.name = format!("{value:?}"),
            name => _ = self.fields.insert(name, format!("{value:?}")),
        }
    }
}
