//! Counts the leases of a semaphore, and waits until enough are free.

use std::future::pending;

use znode::__private::{ChildNames, child_names, child_names_watched};
use znode::{ErrorKind, Reply};

use super::Leases;
use crate::error::LockError;
use crate::node::sequence::Naming;
use crate::support::retry::races;

/// What a request for leases finds when it compares the existing leases with the limit.
pub(super) enum Availability {
    /// Enough leases are free. `spare` of them are left after this request.
    Enough { spare: u32 },
    /// Too few leases are free.
    TooFew {
        /// Whether any are free, which smaller requests could use.
        any_free: bool,
        /// Whether the request exceeds the current limit, so that it can only be granted if the
        /// limit rises.
        exceeds_limit: bool,
    },
}

/// When a request for several leases yields: it leaves the head of the queue, so that smaller
/// requests can be granted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum YieldPolicy {
    /// Never, because no other request waits behind this one.
    Never,
    /// If some leases are free, and this request exceeds the limit, so that it is useless to wait.
    IfOverLimit,
    /// If some leases are free.
    IfAnyFree,
}

impl YieldPolicy {
    pub(super) fn should_yield(self, availability: &Availability) -> bool {
        let Availability::TooFew { any_free, exceeds_limit } = *availability else { return false };
        match self {
            Self::Never => false,
            Self::IfOverLimit => any_free && exceeds_limit,
            Self::IfAnyFree => any_free,
        }
    }
}

impl Leases {
    /// Reads the leases once, without setting a watch. `in_flight` is the reply to a request for
    /// them that was already sent.
    pub(super) async fn read_unwatched(
        &self,
        count: u32,
        mut in_flight: Option<Reply<ChildNames>>,
    ) -> Result<Availability, LockError> {
        let client = &self.queue.client;
        let limit = self.limit.read_unwatched(client).await?;

        // Only the first attempt can use the request in flight. A retry sends a new one.
        let list = || in_flight.take().unwrap_or_else(|| child_names(client, self.parent.as_str()));
        match client.retry_idempotent(list).await {
            Ok(children) => self.availability(count, limit, &children),
            Err(error) if error.kind() == ErrorKind::NoNode => {
                self.create_parent().await?;
                self.availability(count, limit, &ChildNames::default())
            }
            Err(error) => Err(self.client_error(error)),
        }
    }

    /// Reads the leases again after each change of them or of the limit, until enough are free, or
    /// until other requests should go first. Also returns after `changes_max` changes, unless the
    /// request exceeds the limit.
    pub(super) async fn watch(
        &self,
        count: u32,
        policy: YieldPolicy,
        changes_max: usize,
    ) -> Result<Availability, LockError> {
        let client = &self.queue.client;
        let parent = self.parent.as_str();
        let mut changes = 0;
        let mut retries = races();

        loop {
            let (limit, limit_watcher) = self.limit.watch(client).await?;
            let (children, leases_watcher) =
                match client.retry_idempotent(|| child_names_watched(client, parent)).await {
                    Ok((children, _, watcher)) => (children, watcher),
                    Err(error) if error.kind() == ErrorKind::NoNode => {
                        retries.pause(client, self.client_error(error)).await?;
                        self.create_parent().await?;
                        continue;
                    }
                    Err(error) => return Err(self.client_error(error)),
                };
            // The server deletes the parent each time when it has become empty. During a long wait
            // this can happen often, so only failures in a row count.
            retries = races();

            let availability = self.availability(count, limit, &children)?;
            let Availability::TooFew { exceeds_limit, .. } = availability else {
                return Ok(availability);
            };
            if policy.should_yield(&availability) || (!exceeds_limit && changes >= changes_max) {
                return Ok(availability);
            }

            let limit_changed = async {
                match limit_watcher {
                    Some(watcher) => watcher.await,
                    // A fixed limit never changes.
                    None => pending().await,
                }
            };
            let event = tokio::select! {
                biased;
                event = leases_watcher => event,
                event = limit_changed => event,
            };
            event.map_err(|error| self.client_error(error))?;
            changes += 1;
        }
    }

    /// Compares a request for `count` leases with the limit and the leases among `children`.
    fn availability(
        &self,
        count: u32,
        limit: u32,
        children: &ChildNames,
    ) -> Result<Availability, LockError> {
        let leases = Naming::LEASE
            .contenders(children.iter(), &self.options.names)
            .map_err(|refusal| LockError::refused(&self.semaphore, refusal))?;
        let held = u32::try_from(leases.len()).unwrap_or(u32::MAX);

        // More leases than the limit can be held after the limit was lowered.
        let free = limit.saturating_sub(held);
        if free >= count {
            Ok(Availability::Enough { spare: free - count })
        } else {
            Ok(Availability::TooFew { any_free: free > 0, exceeds_limit: limit < count })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests a request for several leases after it has let others go first as often as allowed.
    /// Then another client lowers the limit.
    #[test]
    fn request_beyond_the_limit_does_not_block_smaller_requests() {
        let some = |exceeds_limit| Availability::TooFew { any_free: true, exceeds_limit };
        assert!(YieldPolicy::IfOverLimit.should_yield(&some(true)));
        assert!(
            !YieldPolicy::IfOverLimit.should_yield(&some(false)),
            "the request can be granted later"
        );
        assert!(YieldPolicy::IfAnyFree.should_yield(&some(false)));
        // Outside of the queue it waits until all its leases are free.
        assert!(!YieldPolicy::Never.should_yield(&some(true)));
        let none = Availability::TooFew { any_free: false, exceeds_limit: true };
        assert!(
            !YieldPolicy::IfOverLimit.should_yield(&none),
            "no permit is free for smaller requests"
        );
    }
}
