//! Compresses data before it is sent, and decompresses what was read.

use std::borrow::Cow;
use std::io;

use bytes::Bytes;

/// How a client compresses the data of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Compression {
    /// Data is written and read unchanged.
    #[default]
    Plain,
    #[cfg(feature = "gzip")]
    Gzip,
}

impl Compression {
    /// Returns data in the form in which it is stored in a node.
    pub(crate) fn encode(self, data: &[u8]) -> Cow<'_, [u8]> {
        match self {
            Self::Plain => Cow::Borrowed(data),
            #[cfg(feature = "gzip")]
            Self::Gzip => Cow::Owned(gzip::compress(data)),
        }
    }

    /// Returns data that was read from a node in its original form.
    pub(crate) fn decode(self, data: Bytes) -> io::Result<Bytes> {
        match self {
            Self::Plain => Ok(data),
            #[cfg(feature = "gzip")]
            Self::Gzip => gzip::decompress(&data),
        }
    }
}

#[cfg(feature = "gzip")]
mod gzip {
    use std::io::{self, Read, Write};

    use bytes::Bytes;
    use flate2::Compression as Level;
    use flate2::read::MultiGzDecoder;
    use flate2::write::GzEncoder;

    use crate::client::Client;

    use super::Compression;

    /// The maximum length of decompressed data: 64 times what a server accepts. Real data hardly
    /// reaches it, and it is small enough that a malicious node cannot exhaust the memory.
    const DATA_LEN_MAX: u64 = 64 * 1024 * 1024;

    impl Client {
        /// Returns a client that uses the same session, and stores data in compressed form. It
        /// compresses the data that it writes, and decompresses the data that it reads. The format
        /// is a gzip stream, as in Curator's `compressed()` and `decompressed()`. Requires the
        /// `gzip` feature.
        ///
        /// This applies to all operations, including those in transactions. Only the empty parents
        /// and anchors that methods such as [`ensure_path`](Self::ensure_path) create are not
        /// compressed. A method such as `set_data` compresses the data before it returns its future.
        /// The length in `Stat` is the length of the compressed data. If a node has no data, a read
        /// returns empty data.
        ///
        /// Reading data that is not a gzip stream, or is larger than 64 MiB when decompressed,
        /// fails with `InvalidData`.
        ///
        /// Of the recipes, these use the compression: the queues, for their items and the writes
        /// of `ack_with`; `AtomicValue`, `PersistentNode`, `TtlNode` and `Cache`; a `Group` without
        /// kazoo's layout; guarded writes; and the checkpoints of `HotStandby` and `ColdStandby`.
        /// The others never compress their nodes, so read those through
        /// [`without_compression`](Self::without_compression).
        ///
        /// ```no_run
        /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
        /// use znode::CreateMode;
        ///
        /// let packed = client.with_compression();
        /// packed.create("/report", "a".repeat(10_000), CreateMode::Persistent).await?;
        /// let (report, stat) = packed.get_data("/report").await?;
        /// println!("{} bytes are stored as {}", report.len(), stat.data_length);
        /// # Ok(())
        /// # }
        /// ```
        #[must_use]
        #[doc(alias = "compressed", alias = "decompressed", alias = "gzip")]
        pub fn with_compression(&self) -> Self {
            Self { compression: Compression::Gzip, ..self.clone() }
        }
    }

    pub(super) fn compress(data: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Level::default());
        let written = encoder.write_all(data).and_then(|()| encoder.finish());
        written.expect("writing to memory does not fail")
    }

    pub(super) fn decompress(data: &[u8]) -> io::Result<Bytes> {
        if data.is_empty() {
            return Ok(Bytes::new());
        }

        // One byte beyond the limit shows whether the data exceeds it.
        let mut decompressed = Vec::new();
        MultiGzDecoder::new(data).take(DATA_LEN_MAX + 1).read_to_end(&mut decompressed)?;
        if u64::try_from(decompressed.len()).is_ok_and(|len| len > DATA_LEN_MAX) {
            let message =
                format!("the decompressed data has more than the allowed {DATA_LEN_MAX} bytes");
            return Err(io::Error::other(message));
        }
        Ok(decompressed.into())
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn compressed_data_can_be_decompressed() {
            for data in [&b""[..], b"x", &[7; 100_000]] {
                assert_eq!(decompress(&compress(data)).unwrap(), data);
            }
            assert!(decompress(b"").unwrap().is_empty());
            let whole = compress(b"some data");
            assert!(decompress(&whole[..whole.len() - 1]).is_err());
            assert!(decompress(b"some data").is_err());
        }

        #[test]
        fn decompression_bomb_is_refused() {
            let zeros = vec![0; usize::try_from(DATA_LEN_MAX + 1).unwrap()];
            assert!(decompress(&compress(&zeros)).is_err());
        }

        #[test]
        fn data_that_another_program_has_compressed_can_be_decompressed() {
            // `gzip.compress(b"znode", mtime=0)` of Python, which writes as zlib does.
            let python: &[u8] = &[
                0x1f, 0x8b, 0x08, 0x00, 0x00, 0x00, 0x00, 0x00, 0x02, 0x03, 0xab, 0xca, 0xcb, 0x4f,
                0x49, 0x05, 0x00, 0x2a, 0x38, 0x7b, 0xd1, 0x05, 0x00, 0x00, 0x00,
            ];
            assert_eq!(&decompress(python).unwrap()[..], b"znode");
        }
    }
}
