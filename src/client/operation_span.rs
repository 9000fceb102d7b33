//! The spans of operations, for subscribers of `tracing`.

use tracing::field::{Empty, display};
use tracing::level_filters::LevelFilter;
use tracing::{Level, Span, debug_span};

use crate::error::Error;
use crate::hosts::connect_string::HostPort;
use crate::io::shared::Shared;

/// The target of the spans of all operations, by which a filter can select them.
const TARGET: &str = "znode::operation";

/// The span of one operation: from the call of its method until its reply is ready or dropped.
pub(crate) struct OperationSpan(Span);

impl OperationSpan {
    /// Begins the span of an operation as a child of the current span, if a subscriber records such
    /// spans. The span is boxed because most operations have none.
    #[inline]
    pub(crate) fn begin(
        shared: &Shared,
        op: &'static str,
        path: Option<&str>,
    ) -> Option<Box<Self>> {
        if LevelFilter::current() < Level::DEBUG {
            None
        } else {
            Self::begin_if_enabled(shared, op, path)
        }
    }

    /// Creates the span of an operation with its fields, if a subscriber records spans of this
    /// target. The names of the fields are those of OpenTelemetry's conventions for database
    /// clients, and those that `tracing-opentelemetry` reads.
    #[cold]
    fn begin_if_enabled(
        shared: &Shared,
        op: &'static str,
        path: Option<&str>,
    ) -> Option<Box<Self>> {
        let span = debug_span!(
            target: TARGET,
            "zookeeper",
            otel.name = op,
            otel.kind = "client",
            otel.status_code = Empty,
            db.system.name = "zookeeper",
            db.operation.name = op,
            server.address = shared.connected_server().as_ref().map(HostPort::host),
            // Signed, because OpenTelemetry only has signed numbers; others become text.
            server.port = shared.connected_server().map(|server| i64::from(server.port())),
            session_id = %shared.established().session_id,
            path,
            error = Empty,
            "error.type" = Empty,
        );

        if span.is_disabled() { None } else { Some(Box::new(Self(span))) }
    }

    /// Records in the span why the operation has failed.
    #[cold]
    pub(crate) fn fail(&self, error: &Error) {
        self.0
            .record("otel.status_code", "ERROR")
            .record("error", display(error))
            .record("error.type", format!("{:?}", error.kind()));
    }
}
