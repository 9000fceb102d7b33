//! [`Note`]: what an operator should know about a line that causes no error.

use std::fmt;

/// A note about a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Note {
    text: String,
    /// What happens instead, if the line does not do what it seems to say.
    instead: Option<&'static str>,
}

impl Note {
    /// Creates a note about a line that does what it says, or that has no effect because the server
    /// always behaves in the same way.
    pub(super) fn remark(text: impl Into<String>) -> Self {
        Self { text: text.into(), instead: None }
    }

    /// Creates a note about a line that does not do what it seems to say. `text` says why, and
    /// `instead` says what happens. For a test that relies on the line, `text` is an error.
    pub(super) fn misleading(text: impl Into<String>, instead: &'static str) -> Self {
        Self { text: text.into(), instead: Some(instead) }
    }

    /// Adds the place of the line in front of the text.
    pub(super) fn at(self, place: &str) -> Self {
        Self { text: format!("{place}: {}", self.text), ..self }
    }

    /// Returns the reason why the line does not do what it seems to say, if that is the case.
    pub(super) fn fault(&self) -> Option<&str> {
        self.instead.map(|_| &*self.text)
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        self.instead.map_or(Ok(()), |instead| write!(f, "; {instead}"))
    }
}
