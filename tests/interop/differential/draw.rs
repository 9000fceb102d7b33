//! Draws the parts of requests: valid and invalid paths, versions and lists. There are only few
//! paths and versions, so that many requests concern the same node.

use znode::__private::proto::{AclRecord, Perms, Version};

use super::generate::{Generator, open};
use super::plan::ROOT;
use super::weighted::Weighted;

/// What an access control list contains for the `digest` identity `u1:p1`.
const U1: &str = "u1:WNTJwmZcThkREOqx3w0GgqBfwKk=";

impl Generator {
    pub(crate) fn version(&mut self) -> Version {
        Version(*self.random.pick(&[-1, -1, -1, -1, 0, 0, 0, 1, 1, 2, 3, -2, i32::MAX]))
    }

    pub(crate) fn data(&mut self) -> Option<Vec<u8>> {
        match self.random.below(10) {
            0 => None,
            1 => Some(Vec::new()),
            _ => Some(vec![b'x'; 1 + self.random.below(20)]),
        }
    }

    pub(crate) fn static_data(&mut self) -> Option<&'static [u8]> {
        const DATA: &[u8] = b"the quick brown fox jumps";
        self.data().map(|data| &DATA[..data.len()])
    }

    /// Returns a path, and the expected version for a write. For ZooKeeper's own nodes, the version
    /// is always wrong, because a successful write to them would affect the next stream.
    pub(crate) fn versioned(&mut self) -> (String, Version) {
        let (path, version) = (self.path(), self.version());
        let own = matches!(&*path, "" | "/") || path.starts_with("/zookeeper");
        (path, if own { Version(i32::MAX) } else { version })
    }

    /// Returns a path that is not one of ZooKeeper's own.
    pub(crate) fn own_path(&mut self) -> String {
        let path = self.path();
        if path.starts_with(ROOT) { path } else { self.path_below_root() }
    }

    /// Returns a path whose children can be compared. The children of the real root belong to many
    /// streams.
    pub(crate) fn comparable_parent(&mut self) -> String {
        loop {
            let path = self.path();
            if !matches!(&*path, "" | "/") {
                return path;
            }
        }
    }

    pub(crate) fn path(&mut self) -> String {
        match self.random.weighted(&[90, 4, 6]) {
            0 => self.path_below_root(),
            1 => (*self.random.pick(&["/", "", "/zookeeper", "/zookeeper/config"])).to_owned(),
            _ => {
                let path = self.path_below_root();
                let odd = [
                    format!("{path}/"),
                    format!("{path}//a"),
                    format!("{path}/."),
                    format!("{path}/../b"),
                    format!("{path}/\0"),
                    format!("{path}/\u{1}"),
                    format!("{path}/\u{7f}x"),
                    format!("{path}/\u{e000}"),
                    format!("{path}/\u{fff0}"),
                    format!("{path}/\u{1f600}"),
                    format!("{path}/ä ö"),
                    path[1..].to_owned(),
                    "x".to_owned(),
                ];
                self.random.pick(&odd).clone()
            }
        }
    }

    pub(crate) fn path_below_root(&mut self) -> String {
        let mut path = ROOT.to_owned();
        for _ in 0..self.random.weighted(&[5, 50, 30, 15]) {
            path.push('/');
            if self.random.chance(8) {
                path.push_str(&format!("q-{:010}", self.random.below(12)));
            } else {
                let names = ["a", "b", "c", "q-"];
                path.push_str(names[self.random.below(names.len())]);
            }
        }
        path
    }

    pub(crate) fn acl(&mut self) -> Option<Vec<AclRecord<'static>>> {
        if self.random.chance(80) {
            return Some(open());
        }
        match self.random.below(14) {
            0 if self.undecodable_writes => None,
            1 => Some(Vec::new()),
            _ => Some((0..=self.random.below(3)).map(|_| self.entry()).collect()),
        }
    }

    fn entry(&mut self) -> AclRecord<'static> {
        let ids = [
            ("world", "anyone"),
            ("world", "anyone"),
            ("auth", ""),
            ("auth", "x"),
            ("digest", U1),
            ("digest", U1),
            ("ip", "127.0.0.1"),
            ("ip", "127.0.0.0/8"),
            ("ip", "10.0.0.0/8"),
            ("world", "x"),
            ("digest", "a:b:c"),
            ("digest", ""),
            ("digest", "a"),
            ("ip", "1.2.3"),
            ("ip", "1.2.3.4/33"),
            ("ip", "1.2.3.4/-1"),
            ("ip", "::1"),
            ("ip", "::1/200"),
            ("super", ""),
            ("x509", "CN=a"),
            ("sasl", "a"),
            ("", ""),
        ];
        let (scheme, id) = *self.random.pick(&ids);
        let perms = Perms(*self.random.pick(&[31, 31, 31, 1, 3, 15, 30, 0, 16, -1, 64]));
        let mut entry = AclRecord::new(perms, scheme, id);
        match self.random.below(60) {
            0 => entry.id.id = None,
            1 => entry.id.scheme = None,
            _ => {}
        }
        entry
    }
}
