//! Measures what each session does repeatedly, such as taking a lock and releasing it.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use znode_benchmarks::{Error, Figure};

use crate::figures::Figures;
use crate::measure::{Counted, Span, Times, Used};
use crate::options::Options;
use crate::recipes::Recipe;

/// Lets all sessions take turns at once. `answered` returns how many requests have got a reply.
pub(crate) async fn run(
    options: &Options,
    turns: Vec<Recipe>,
    answered: impl Fn() -> u64,
) -> Result<Figures, Error> {
    let span = Span::after_warmup(options);
    let (stop, stopped) = watch::channel(());
    let (mut counted, mut others) = (JoinSet::new(), JoinSet::new());
    for turn in turns {
        if turn.is_counted() {
            counted.spawn(repeat(turn, span));
        } else {
            others.spawn(repeat_until(turn, stopped.clone()));
        }
    }
    let measured = async { tokio::join!(span.measure(options, counted), span.growth_of(answered)) };
    let (figures, requests) = tokio::select! {
        measured = measured => measured,
        Some(ended) = others.join_next() => {
            return Err(format!("a producer has ended: {ended:?}").into());
        }
    };
    drop(stop);
    while let Some(ended) = others.join_next().await {
        ended??;
    }
    let figures = figures?;
    let turns = figures.of(Figure::PerSecond).unwrap_or(f64::NAN) * options.seconds;
    #[expect(clippy::cast_precision_loss, reason = "figures for people")]
    let each = requests as f64 / turns;
    Ok(figures.with(Figure::Requests, each))
}

/// Repeatedly lets each session take one turn. All sessions begin at the same time, and the time
/// ends when the last one has completed its turn. Each session counts as an operation.
#[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
pub(crate) async fn bursts(
    options: &Options,
    mut turns: Vec<Recipe>,
    answered: impl Fn() -> u64,
) -> Result<Figures, Error> {
    let span = Span::after_warmup(options);
    let (mut counted, mut took) = (Counted::empty()?, Duration::ZERO);
    let mut before = None;
    while !span.is_over(Instant::now()) {
        if before.is_none() && span.has_begun(Instant::now()) {
            before = Some((Used::by_now(options), answered()));
        }
        let began = Instant::now();
        let mut running = JoinSet::new();
        for turn in turns.drain(..) {
            running.spawn(async move {
                turn.take().await?;
                Ok::<_, Error>(turn)
            });
        }
        while let Some(turn) = running.join_next().await {
            turns.push(turn??);
        }
        if before.is_some() {
            took += began.elapsed();
            counted.note(began.elapsed(), turns.len())?;
        }
    }
    let (before, answered_before) = before.ok_or("nothing was measured; increase --seconds")?;
    #[expect(clippy::cast_precision_loss, reason = "figures for people")]
    let requests = (answered() - answered_before) as f64 / counted.done as f64;
    let figures = Figures::new(took, before.until_now(options), &counted);
    Ok(figures.with(Figure::Requests, requests))
}

/// Repeats the turns of a session until the end of the span.
#[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
async fn repeat(turn: Recipe, span: Span) -> Result<Times, Error> {
    let mut times = Times::of(span)?;
    loop {
        let sent = Instant::now();
        turn.take().await?;
        if !times.record(sent)? {
            break;
        }
    }
    Ok(times)
}

/// Repeats the turns of a session until the sender of `stopped` is dropped.
async fn repeat_until(turn: Recipe, mut stopped: watch::Receiver<()>) -> Result<(), Error> {
    loop {
        tokio::select! {
            taken = turn.take() => taken?,
            _ = stopped.changed() => return Ok(()),
        }
    }
}
