//! Injects faults, and repairs them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use znode::{SessionId, Zxid};

use super::World;
use crate::testing::simulation::faults::{Fault, Plan};
use crate::testing::simulation::operator;
use crate::testing::simulation::programs::Program;
use crate::testing::simulation::simulated_link::{Direction, SimulatedLink};

/// A change of the members of the ensemble.
enum Change {
    Leave(u64),
    Join(Vec<u64>),
}

impl World {
    /// Records a fault, and makes it take effect.
    pub(super) async fn inject(&self, fault: Fault, is_planned: bool) {
        let fault = match fault {
            // Without a leader or a descendant, the fault stays as it is, and has no effect.
            Fault::DeleteBelow(ref path, number) => {
                operator::descendant(self.cluster(), path, number).map_or(fault, Fault::Delete)
            }
            fault => fault,
        };

        if let Some(recording) = self.recording() {
            recording.fault(&fault, is_planned);
        }
        let now = self.elapsed();
        // A deletion is listed when it is executed, with one entry for each node.
        if !matches!(fault, Fault::Delete(_) | Fault::DeleteBelow(..)) {
            self.lock().injected.push((now, fault.clone()));
        }

        self.execute(fault, now).await;
    }

    async fn execute(&self, fault: Fault, now: Duration) {
        let cluster = self.cluster();
        let operator = &self.inner.operator;
        let is_there = |id: &u64| cluster.ids().contains(id);
        let existing = |ids: Vec<u64>| ids.into_iter().filter(is_there).collect::<Vec<_>>();

        match fault {
            Fault::Kill(id) if is_there(&id) => {
                let _servers = operator.servers.lock().await;
                cluster.kill(id).await;
            }
            Fault::Restart(id) if is_there(&id) => self.restart(id).await,
            Fault::Pause(id) if is_there(&id) => cluster.pause(id),
            Fault::Resume(id) if is_there(&id) => cluster.resume(id),
            Fault::Cut(from, to) => cluster.partition_one_way(&existing(from), &existing(to)),
            Fault::Release(from, to) => cluster.release(&existing(from), &existing(to)),
            Fault::SlowServers(one, other, by) if is_there(&one) && is_there(&other) => {
                cluster.slow_link(one, other, by);
            }
            Fault::HealServers => cluster.heal(),
            Fault::SetClock(id, by_ms) if is_there(&id) => cluster.clock_skew(id, by_ms),

            Fault::Expire(client) => self.expire(client),
            Fault::CutLink(client) => self.with_link(client, SimulatedLink::cut),
            Fault::CutAtRequest(client, number) => {
                self.with_link(client, |link| link.cut_at(Direction::ToServer, number));
            }
            Fault::CutAtReply(client, number) => {
                self.with_link(client, |link| link.cut_at(Direction::ToClient, number));
            }
            Fault::RefuseLink(client) => self.with_link(client, |link| {
                link.refuse(true);
                link.cut();
            }),
            Fault::StallLink(client) => self.with_link(client, |link| {
                link.stall(Direction::ToServer, true);
                link.stall(Direction::ToClient, true);
            }),
            Fault::DeafenLink(client) => {
                self.with_link(client, |link| link.stall(Direction::ToClient, true));
            }
            Fault::MuteLink(client) => {
                self.with_link(client, |link| link.stall(Direction::ToServer, true));
            }
            Fault::SlowLink(client, by) => self.with_link(client, |link| link.latency(by, by)),
            Fault::MendLink(client) => self.with_link(client, SimulatedLink::repair),
            Fault::FreezeServerOf(client) => {
                self.with_link(client, |link| link.relay.freeze_after(0));
            }
            Fault::ThawServerOf(client) => self.with_link(client, |link| self.thaw(link)),
            Fault::MendAll => self.repair_all().await,

            Fault::PauseClient(client) => self.with_link(client, |link| link.program.pause()),
            Fault::ResumeClient(client) => {
                self.with_link(client, |link| self.resume(&link.program));
            }
            Fault::LoseReply(id, reply) if is_there(&id) => cluster.server(id).lose_reply(reply),

            Fault::Delete(path) => {
                let paths = operator::delete(cluster, &path).into_iter();
                self.lock().injected.extend(paths.map(|path| (now, Fault::Delete(path))));
            }
            // `Operator::wipe` counts the voters that have data, so the voters must not change.
            Fault::Wipe(id) if is_there(&id) && !self.are_members_changing() => {
                self.fail_if("cannot wipe a server", operator.wipe(cluster, id).await);
            }
            Fault::WipeAll => self.rebuild(false).await,
            Fault::Backup => operator.back_up(cluster),
            Fault::Restore if operator.has_backup() => self.rebuild(true).await,
            Fault::Leave(id) if is_there(&id) => self.change_members(Change::Leave(id)),
            Fault::Join(id) if is_there(&id) => self.change_members(Change::Join(vec![id])),

            // The server does not exist, or the fault has no effect now, as `Fault` documents.
            _ => {}
        }
    }

    fn with_link(&self, client: usize, change: impl FnOnce(&SimulatedLink)) {
        let link = self.lock().links.get(client).map(Arc::clone);
        if let Some(link) = link {
            change(&link);
        }
    }

    /// Runs in its own task, because the server may be paused.
    fn thaw(&self, link: &SimulatedLink) {
        let has_frozen = link.relay.has_frozen();
        let delivery = link.relay.thaw(self.cluster().connector());
        if has_frozen {
            let world = self.clone();
            let record = async move {
                let late = delivery.await;
                world.inner.operator.eras().late.extend(late);
            };
            tokio::spawn(record.boxed());
        }
    }

    pub(in crate::testing::simulation) fn resume(&self, program: &Program) {
        program.resume(&mut self.lock().resuming);
    }

    pub(in crate::testing::simulation) async fn restart(&self, id: u64) {
        let started = self.inner.operator.start(self.cluster(), id).await;
        self.fail_if(&format!("server {id} does not start again"), started);
    }

    /// Makes the run fail if a fault could not be carried out.
    fn fail_if(&self, what: &str, result: io::Result<()>) {
        if let Err(error) = result {
            self.fail(format!("{what}: {error}"));
        }
    }

    async fn rebuild(&self, restores: bool) {
        {
            // A change must not be cancelled while it has stopped a server.
            let _servers = self.inner.operator.servers.lock().await;
            for change in self.lock().member_changes.drain(..) {
                change.abort();
            }
        }

        // All servers are restarted, so the requests in their sockets are lost.
        for link in self.links() {
            drop(link.relay.thaw(self.cluster().connector()));
        }

        let rebuilt = self.inner.operator.rebuild(self.cluster(), restores).await;
        if let Some(recording) = self.inner.journal.recording() {
            recording.rebuilt(self.cluster());
        }
        self.fail_if("cannot rebuild the ensemble", rebuilt);
    }

    /// Runs in its own task, for the same reason as [`expire`](Self::expire).
    fn change_members(&self, change: Change) {
        let world = self.clone();
        let task = tokio::spawn(async move { world.change_members_in_turn(change).await }.boxed());
        self.lock().member_changes.push(task);
    }

    /// Waits for the earlier changes of the members, and then makes this one.
    async fn change_members_in_turn(&self, change: Change) {
        let cluster = self.cluster();
        let operator = &self.inner.operator;

        let _turn = operator.members.lock().await;
        match change {
            Change::Leave(id) => operator.leave(cluster, id).await,
            Change::Join(ids) => {
                for id in ids {
                    let joined = operator.join(cluster, id).await;
                    self.fail_if("a server cannot join", joined);
                }
            }
        }
    }

    fn are_members_changing(&self) -> bool {
        !self.lock().member_changes.iter().all(JoinHandle::is_finished)
    }

    /// Runs in its own task, since there may be no leader for a while and other faults must not
    /// wait for one.
    fn expire(&self, client: usize) {
        let sessions = self.lock().links.get(client).map(|link| link.sessions());
        let Some(sessions) = sessions.filter(|sessions| !sessions.is_empty()) else { return };

        let world = self.clone();
        let expiring = tokio::spawn(async move { world.expire_newest(sessions).await }.boxed());
        self.change(|state| state.expiring.push(expiring));
    }

    /// Waits for a leader, and lets it expire the newest of these sessions that it knows. Returns
    /// whether the expiry has begun.
    async fn expire_newest(&self, sessions: Vec<SessionId>) -> bool {
        let cluster = self.cluster();
        let leader = cluster.server(cluster.acting_leader().await);
        let Some(newest) = sessions.into_iter().rfind(|id| leader.has_session(*id)) else {
            return false;
        };

        // An expiry that is lost with its leader is a fault that should be tested, too.
        leader.begin_expiry(newest)
    }

    async fn repair_all(&self) {
        // Cancel the expiries that no leader has received yet, so that they do not happen after the
        // repair.
        for expiry in self.lock().expiring.drain(..) {
            expiry.abort();
        }

        let links = self.lock().links.clone();
        for link in links {
            link.repair();
            self.thaw(&link);
            self.resume(&link.program);
        }

        let cluster = self.cluster();
        cluster.heal();
        for id in cluster.ids() {
            cluster.resume(id);
            cluster.server(id).shared().lock().keep_replies();
            self.restart(id).await;
        }

        // A server may still be leaving, so each one is asked to join after the earlier changes.
        // That has no effect on those that have not left.
        if !self.lock().member_changes.is_empty() {
            self.change_members(Change::Join(cluster.ids()));
        }
    }

    /// Injects the planned faults, each at its time.
    pub(in crate::testing::simulation) async fn carry_out(&self, plan: Plan) {
        let is_repaired = matches!(plan.faults.last(), Some((_, Fault::MendAll)));
        for (at, fault) in plan.faults {
            sleep(at.saturating_sub(self.elapsed())).await;
            self.change(|state| state.happened.push((at, fault.clone())));
            self.inject(fault, true).await;
        }
        sleep(plan.until.saturating_sub(self.elapsed())).await;

        // The final repair lets servers join in a task. Changes of the members take turns, so it is
        // enough to wait for the last one.
        if is_repaired {
            let last_change = self.lock().member_changes.pop();
            if let Some(change) = last_change
                && let Err(error) = change.await
            {
                self.fail_if("cannot change the members", Err(error.into()));
            }
        }
        self.change(|state| state.is_over = true);
    }
}

/// Returns the transactions that servers have made of late requests in the current era.
pub fn late_transactions(world: &World) -> Vec<Zxid> {
    world.inner.operator.eras().late.clone()
}
