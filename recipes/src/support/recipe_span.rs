//! The `tracing` spans of recipe operations.

use std::fmt::Display;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tracing::field::{Empty, display};
use tracing::level_filters::LevelFilter;
use tracing::{Level, Span, debug_span};

/// The target of the spans of all recipes, by which a filter can select them.
const TARGET: &str = "znode_recipes::operation";

/// The span of one operation of a recipe. The requests that the operation sends are its children.
pub(crate) struct RecipeSpan(Option<Box<Span>>);

/// An operation that runs in its span.
#[must_use = "futures do nothing unless awaited"]
pub(crate) struct InSpan<'a, F> {
    span: RecipeSpan,
    operation: Pin<&'a mut F>,
}

impl RecipeSpan {
    /// Begins the span of an operation as a child of the current span, if a subscriber wants it.
    #[inline]
    pub(crate) fn begin(name: &'static str, path: &str) -> Self {
        if LevelFilter::current() < Level::DEBUG {
            return Self(None);
        }
        Self::begin_if_wanted(name, path)
    }

    #[cold]
    fn begin_if_wanted(name: &'static str, path: &str) -> Self {
        let span = debug_span!(
            target: TARGET,
            "recipe",
            otel.name = name,
            otel.status_code = Empty,
            path,
            error = Empty,
        );
        if span.is_disabled() { Self(None) } else { Self(Some(Box::new(span))) }
    }

    /// Runs an operation in the span, and records its error there. The caller pins the operation,
    /// because a future that is passed by value takes up its size twice.
    pub(crate) fn run<F>(self, operation: Pin<&mut F>) -> InSpan<'_, F> {
        InSpan { span: self, operation }
    }
}

impl<T, E: Display, F: Future<Output = Result<T, E>>> Future for InSpan<'_, F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { span, operation } = &mut *self;
        let Some(span) = &span.0 else { return operation.as_mut().poll(cx) };

        let result = ready!(span.in_scope(|| operation.as_mut().poll(cx)));
        if let Err(error) = &result {
            span.record("otel.status_code", "ERROR").record("error", display(error));
        }
        Poll::Ready(result)
    }
}
