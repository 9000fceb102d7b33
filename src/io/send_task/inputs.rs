//! Passes the submissions of the handles and the events of the connection to the session.

use std::io;

use super::SendTask;
use crate::io::attempt::{explained, is_permanent};
use crate::io::link::{Link, LinkEvent};
use crate::io::observer::PendingRequest;
use crate::io::submissions::Submission;
use crate::session::{Figures, Input, Request};
use crate::types::moment::Moment;

impl SendTask {
    pub(super) fn feed_submissions(&mut self, now: Moment) {
        let mut batch = std::mem::take(&mut self.batch);
        self.shared.submissions.take(&mut batch, self.need.kept());
        if !batch.items.is_empty() {
            self.need.record(batch.bytes.len().max(size_of_val(batch.items.as_slice())));
        }
        let mut bytes = batch.bytes.as_slice();
        for submission in batch.items.drain(..) {
            let input = match submission {
                Submission::Request { op, len, watch, slot, reply, mut note } => {
                    if let Some(note) = &mut note {
                        note.taken = now;
                    }
                    if let Some((id, slot)) = slot {
                        self.watchers.insert(id, slot);
                    }
                    let (body, rest) = bytes.split_at(len);
                    bytes = rest;
                    Input::Submit(Request {
                        op,
                        body,
                        watch,
                        reply: PendingRequest { reply, note },
                    })
                }
                Submission::Unwatch(watcher, reply) => {
                    self.watchers.remove(watcher);
                    Input::Unwatch(watcher, reply.map(|reply| PendingRequest { reply, note: None }))
                }
                Submission::Detach => Input::Detach,
                Submission::Urgent(is_urgent) => Input::Urgent(is_urgent),
                Submission::UpdateHosts(hosts) => Input::UpdateHosts(hosts),
                Submission::KeepNewestIdentity(scheme) => Input::KeepNewestIdentity(scheme),
            };
            self.session.step(now, input, &mut self.out);
        }
        self.batch = batch;
    }

    pub(super) fn feed_link(&mut self, event: LinkEvent) {
        let now = self.clock.now();
        match event {
            LinkEvent::Accepted => self.session.accepted(now),
            LinkEvent::Connected => self.session.step(now, Input::Connected, &mut self.out),
            LinkEvent::Broken(error) => self.broken(now, error),
            LinkEvent::Readable => loop {
                match self.link.next_frame() {
                    Ok(Some(frame)) => {
                        self.observer.received(frame.len());
                        if let Some(tap) = &mut self.tap {
                            tap.received(now.since(Moment::START), &frame);
                        }
                        self.session.step(now, Input::Received(frame), &mut self.out);
                    }
                    Ok(None) => break self.arriving(now),
                    Err(error) => {
                        self.arriving(now);
                        self.link = Link::Down;
                        break self.broken(now, error);
                    }
                }
            },
        }
    }

    /// Informs the session that a frame has begun to arrive.
    #[inline]
    fn arriving(&mut self, now: Moment) {
        if let Some(xid) = self.link.arriving() {
            self.session.step(now, Input::Arriving(xid), &mut self.out);
        }
    }

    fn broken(&mut self, now: Moment, error: io::Error) {
        let host = self.session.host().clone();
        let session_id = self.shared.established().session_id;
        let was_connected = self.shared.change().state.is_connected();
        let what = if was_connected { "connection lost" } else { "cannot connect" };
        tracing::debug!(%session_id, server = %host, %error, "{what}");
        let error = explained(error, &self.session, session_id);
        if is_permanent(&error) {
            self.session.step(now, Input::RuledOut(host.clone()), &mut self.out);
        }
        self.shared.attempt_failed(&host, error);
        // Queued requests were made before their callers could know of the lost connection. If an
        // earlier request fails, they fail, too; otherwise they wait for the next connection.
        let Figures { in_flight, waiting, .. } = self.session.figures();
        if in_flight + waiting > 0 {
            self.session.step(now, Input::Breaking, &mut self.out);
            self.feed_submissions(now);
        }
        let pause = self.reconnect_jitter.next(self.shared.established().timeout);
        self.session.step(now, Input::ReconnectAfter(pause), &mut self.out);
        self.session.step(now, Input::Broken, &mut self.out);
    }
}
