//! The certificates of a server, which can be read again when their files have changed.

use std::sync::Arc;
use std::time::Duration;

use rustls::sign::SingleCertAndKey;
use znode::__private::tls_trust::Trust;

use super::options::{ServerTls, ServerTlsError};
use super::stores::{Content, Store};

/// The time between two reads of a file that has changed. If both have the same result, the file
/// is complete.
const SETTLE: Duration = Duration::from_millis(50);

/// The maximum number of times that a file is read again if it keeps changing.
const SETTLE_READS_MAX: usize = 20;

/// The certificate that a server presents, and the certificates that it trusts.
pub(super) struct Certificates {
    keys: Loaded<Arc<SingleCertAndKey>>,
    trusted: Option<Loaded<Arc<Trust>>>,
}

/// The result of reading a store whose files have changed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The new content of this store is used.
    Used(String),
    /// The new content cannot be used, for this reason. The previous content stays in use.
    Unusable(String),
}

/// A store with its last usable content.
struct Loaded<T> {
    store: Store,
    decode: Decode<T>,
    /// The result of the last read.
    seen: Read,
    value: T,
}

type Decode<T> = fn(&Store, &Content) -> Result<T, ServerTlsError>;

/// The content of a store, or the reason why it could not be read.
type Read = Result<Content, String>;

impl Certificates {
    /// Reads all stores. This blocks.
    ///
    /// # Errors
    /// A store cannot be used. The error says which one, and why.
    pub(super) fn load(tls: &ServerTls) -> Result<Self, ServerTlsError> {
        let trusted = tls.trusted.as_ref().map(|store| Loaded::new(store, Store::trust));
        let trusted = trusted.transpose()?;
        Ok(Self { keys: Loaded::new(&tls.keys, Store::identity)?, trusted })
    }

    /// Returns the server's own certificate with its private key.
    pub(super) fn identity(&self) -> Arc<SingleCertAndKey> {
        Arc::clone(&self.keys.value)
    }

    /// Returns which certificates are trusted, or `None` if there is no trust store.
    pub(super) fn trust(&self) -> Option<Arc<Trust>> {
        self.trusted.as_ref().map(|loaded| Arc::clone(&loaded.value))
    }

    /// Reads all stores again, and uses the new content of each store that has changed, if it is
    /// valid. This blocks.
    pub(super) fn refresh(&mut self) -> Vec<Change> {
        let trusted = self.trusted.as_mut().and_then(Loaded::refresh);
        trusted.into_iter().chain(self.keys.refresh()).collect()
    }
}

impl<T> Loaded<T> {
    fn new(store: &Store, decode: Decode<T>) -> Result<Self, ServerTlsError> {
        let content = store.read()?;
        let value = decode(store, &content)?;
        Ok(Self { store: store.clone(), decode, seen: Ok(content), value })
    }

    fn refresh(&mut self) -> Option<Change> {
        let read = self.read_settled();
        self.take(read)
    }

    /// Reads the store. If it has changed, its files may still be incomplete, so it is read again
    /// until two reads have the same result.
    #[expect(clippy::disallowed_methods, reason = "runs on a thread that may block")]
    fn read_settled(&self) -> Read {
        let read = || self.store.read().map_err(|error| error.to_string());
        let mut last = read();
        for _ in 0..SETTLE_READS_MAX {
            if last == self.seen {
                break;
            }
            std::thread::sleep(SETTLE);
            let next = read();
            if next == last {
                break;
            }
            last = next;
        }
        last
    }

    /// Uses the result of a read if it is new and valid. Returns `None` for a result that was
    /// already reported.
    fn take(&mut self, read: Read) -> Option<Change> {
        if read == self.seen {
            return None;
        }
        let decoded = read.as_ref().map_err(String::clone).and_then(|content| {
            (self.decode)(&self.store, content).map_err(|error| error.to_string())
        });
        self.seen = read;
        Some(match decoded {
            Ok(value) => {
                self.value = value;
                Change::Used(self.store.place())
            }
            Err(error) => Change::Unusable(error),
        })
    }
}

#[cfg(test)]
mod tests {
    use znode::Secret;

    use super::*;

    /// Decodes a text. For these tests, a text is complete if it ends with a full stop.
    fn decode(store: &Store, content: &Content) -> Result<String, ServerTlsError> {
        let text = String::from_utf8_lossy(content.bytes.expose()).trim().to_owned();
        match text.ends_with('.') {
            true => Ok(text),
            false => Err(ServerTlsError::invalid(&store.place(), "is incomplete")),
        }
    }

    fn read(text: &str, password: &str) -> Read {
        Ok(Content { bytes: Secret::from(text), password: Secret::from(password) })
    }

    fn loaded(text: &str) -> Loaded<String> {
        let store = Store::pem("store", text.into(), &Secret::default());
        Loaded::new(&store, decode).unwrap()
    }

    #[test]
    fn unusable_certificates_are_reported_once_and_not_used() {
        let mut loaded = loaded("old.");
        let incomplete = Change::Unusable("store: is incomplete".to_owned());
        assert_eq!(loaded.take(read("ne", "")), Some(incomplete));
        assert_eq!(loaded.take(read("ne", "")), None);
        let missing = || "no such file".to_owned();
        assert_eq!(loaded.take(Err(missing())), Some(Change::Unusable(missing())));
        assert_eq!(loaded.take(Err(missing())), None);
        assert_eq!(loaded.value, "old.");
    }

    #[test]
    fn changed_certificates_are_used_and_reported_once() {
        let mut loaded = loaded("old.");
        let used = || Some(Change::Used("store".to_owned()));
        assert_eq!(loaded.take(read("new.", "")), used());
        assert_eq!(loaded.value, "new.");
        assert_eq!(loaded.take(read("new.", "")), None);
        assert_eq!(loaded.take(read("new.", "changed")), used(), "another password counts");
        loaded.take(read("n", "changed"));
        assert_eq!(loaded.take(read("newer.", "changed")), used(), "also after a broken file");
        assert_eq!(loaded.value, "newer.");
    }

    #[test]
    fn unchanged_certificates_are_not_reported() {
        let mut loaded = loaded("old.");
        assert_eq!(loaded.refresh(), None);
        assert_eq!(loaded.value, "old.");
    }
}
