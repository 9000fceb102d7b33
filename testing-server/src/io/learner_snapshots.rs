//! Sends snapshots to learners piece by piece, so that clients are served in between.

use super::engine::Engine;
use super::output_buffers::End;
use crate::core::input::ConnId;
use crate::core::snapshots::PIECE_LEN;

impl Engine {
    /// Moves the bytes that are waiting for a connection to `output`. If a snapshot is waiting,
    /// this moves only the bytes before it, and its next piece.
    pub(super) fn take_output(&mut self, conn: ConnId, output: &mut Vec<u8>) {
        let Some(buffer) = self.buffers.get(conn) else { return };
        let Some(at) = buffer.snapshot_at else {
            return output.append(&mut std::mem::take(&mut buffer.bytes));
        };
        output.extend(buffer.bytes.drain(..at));
        match self.core.replica.learner_snapshot_piece(conn, PIECE_LEN, output) {
            Some(true) => buffer.snapshot_at = Some(0),
            Some(false) => {
                buffer.snapshot_at = None;
                output.append(&mut std::mem::take(&mut buffer.bytes));
            }
            // The server has given up the learner, or has been killed.
            None => buffer.end = Some(End::Cut),
        }
    }
}

#[cfg(test)]
impl Engine {
    /// Creates nodes that are each as long as a piece of a snapshot.
    pub(super) fn create_long_nodes<const N: usize>(&mut self, paths: [&str; N]) {
        use crate::core::tree::NewNode;
        use crate::core::tree::acl_cache::AclId;
        use crate::core::tree::node::Image;

        for path in paths {
            let image = Image::new(path.as_bytes(), Some(&[7; PIECE_LEN]));
            self.core.replica.tree.acls.retain(AclId::OPEN);
            let node = NewNode { image, acl: AclId::OPEN, owner: 0, parent_cversion: 1 };
            self.core.replica.tree.create(node, znode::__private::proto::Zxid(1), 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt, DuplexStream, duplex};

    use super::*;
    use crate::core::input::LinkKind;
    use crate::core::settings::Settings;
    use crate::io::connection::Connection;
    use crate::io::engine::Shared;

    /// Begins a snapshot with three pieces, and returns the bytes that the learner must receive.
    fn send_snapshot(shared: &Shared, link: ConnId) -> Vec<u8> {
        let mut engine = shared.lock();
        engine.create_long_nodes(["/a", "/b", "/c"]);
        let mut expected = b"before".to_vec();
        engine.core.replica.begin_learner_snapshot(link);
        while engine.core.replica.learner_snapshot_piece(link, PIECE_LEN, &mut expected)
            == Some(true)
        {}
        expected.extend_from_slice(b"after, later");
        engine.core.replica.begin_learner_snapshot(link);
        engine.buffer(link).unwrap().push_snapshot(b"before", b"after");
        expected
    }

    /// Connects a learner, and returns its side of the connection.
    fn connect(shared: &Arc<Shared>, link: ConnId) -> DuplexStream {
        let (learner, theirs) = duplex(1000);
        tokio::spawn(Connection::link(Arc::clone(shared), link, LinkKind::Quorum, false, theirs));
        learner
    }

    #[tokio::test]
    async fn snapshot_is_copied_while_the_learner_receives_it() {
        let shared = Shared::new(Settings::fixed());
        let link = shared.open_link();
        let expected = send_snapshot(&shared, link);
        let mut learner = connect(&shared, link);
        let mut received = vec![0; expected.len()];
        let (first, rest) = received.split_at_mut(PIECE_LEN);
        learner.read_exact(first).await.unwrap();
        let is_copied = shared.lock().core.replica.tree.has_no_freeze();
        assert!(!is_copied, "the whole snapshot was copied at once");
        shared.lock().create_long_nodes(["/later"]);
        assert!(shared.lock().buffer(link).unwrap().push(b", later"));
        learner.read_exact(rest).await.unwrap();
        assert!(received == expected);
        assert!(shared.lock().core.replica.tree.has_no_freeze());
    }

    #[tokio::test]
    async fn connection_ends_if_the_leader_gives_up_in_the_middle_of_a_snapshot() {
        let shared = Shared::new(Settings::fixed());
        let link = shared.open_link();
        let expected = send_snapshot(&shared, link);
        let mut learner = connect(&shared, link);
        let mut received = vec![0; PIECE_LEN];
        learner.read_exact(&mut received).await.unwrap();
        shared.lock().core.replica.end_learner_snapshots(|_| true);
        learner.read_to_end(&mut received).await.unwrap();
        assert!(received.len() < expected.len(), "the snapshot is complete");
        assert!(expected.starts_with(&received), "bytes of the snapshot are missing");
    }
}
