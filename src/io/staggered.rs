//! Runs several attempts concurrently, and returns the first success.

use std::future::Future;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

/// How long an attempt runs before the next one starts beside it (RFC 8305, §8).
const STAGGER: Duration = Duration::from_millis(250);

/// Runs several attempts, returns the first success, and drops the other attempts. Each attempt
/// starts when another one has failed, or 250 ms after the one before it. If all attempts fail,
/// returns the error of the one that failed last. If there are no attempts, returns `None`.
pub(crate) async fn first_success<T, E, F>(
    attempts: impl IntoIterator<Item = F>,
) -> Option<Result<T, E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut waiting = attempts.into_iter().peekable();
    let mut running = FuturesUnordered::new();
    let mut last_error = None;
    loop {
        if let Some(attempt) = waiting.next() {
            running.push(attempt);
        }

        let ended = tokio::select! {
            biased;
            ended = running.next() => ended,
            () = tokio::time::sleep(STAGGER), if waiting.peek().is_some() => continue,
        };
        match ended {
            Some(Ok(success)) => return Some(Ok(success)),
            Some(Err(error)) => last_error = Some(Err(error)),
            // No attempt is running, and none is left to start.
            None => return last_error,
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
        assert_eq!(first.await, Ok(Some(Ok(2))));
        assert_eq!(first_success([attempt(1)]).await, Some(Err("refused")));
        assert_eq!(first_success((0..0).map(attempt)).await, None);
    }
}
