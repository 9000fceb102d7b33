//! Runs several attempts concurrently, and returns the first success.

use std::future::Future;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

/// How long an attempt runs before the next one starts beside it (RFC 8305, §8).
const STAGGER: Duration = Duration::from_millis(250);

/// Runs several attempts, returns the first success, and drops the other attempts. Each attempt
/// starts when another one has failed, or 250 ms after the one before it. If all attempts fail,
/// returns their errors, in the order in which they have failed.
pub(crate) async fn first_success<T, E, F>(
    attempts: impl IntoIterator<Item = F>,
) -> Result<T, Vec<E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut waiting = attempts.into_iter().peekable();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        running.extend(waiting.next());

        let ended = tokio::select! {
            biased;
            ended = running.next() => ended,
            () = tokio::time::sleep(STAGGER), if waiting.peek().is_some() => continue,
        };
        match ended {
            Some(Ok(success)) => return Ok(success),
            Some(Err(error)) => errors.push(error),
            // No attempt is running, and none is left to start.
            None => return Err(errors),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn endless_attempt_does_not_delay_other_attempts() {
        let attempt = |nth: u32| async move {
            match nth {
                0 => pending().await,
                1 => Err("refused"),
                _ => Ok(nth),
            }
        };
        let first = timeout(2 * STAGGER, first_success((0..4).map(attempt)));
        assert_eq!(first.await, Ok(Ok(2)));
        assert_eq!(first_success([attempt(1)]).await, Err(vec!["refused"]));
        assert_eq!(first_success((0..0).map(attempt)).await, Err(vec![]));
    }
}
