//! A wire tap that prints frames as text.

use std::fmt;
use std::io::{self, Write};

use super::{TappedFrame, WireTap};
use crate::types::mutex::Mutex;

/// A [`WireTap`] that prints each frame as a line of text.
///
/// ```no_run
/// # async fn example() -> Result<(), znode::Error> {
/// use znode::{ConnectOptions, TextTap};
///
/// let client = ConnectOptions::new().wire_tap(TextTap::stderr()).connect("zk1:2181").await?;
/// # Ok(())
/// # }
/// ```
pub struct TextTap(Mutex<Box<dyn Write + Send>>);

impl TextTap {
    /// Creates a tap that writes lines of text to `writer`. If a line cannot be written, it is
    /// lost.
    ///
    /// ```no_run
    /// # fn example() -> std::io::Result<()> {
    /// let tap = znode::TextTap::new(std::fs::File::create("wire.txt")?);
    /// # Ok(())
    /// # }
    /// ```
    pub fn new(writer: impl Write + Send + 'static) -> Self {
        Self(Mutex::new(Box::new(writer)))
    }

    /// Creates a tap that writes to the standard error stream.
    pub fn stderr() -> Self {
        Self::new(io::stderr())
    }
}

impl WireTap for TextTap {
    fn frame(&self, frame: &TappedFrame<'_>) {
        let mut writer = self.0.lock();
        let _ = writeln!(writer, "{frame}");
    }
}

impl fmt::Debug for TextTap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TextTap")
    }
}
