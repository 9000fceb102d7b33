//! Information for operators: four-letter words, sent over a plain connection, and the commands of
//! the admin server.
//!
//! [`four_letter_words`] and [`commands`] contain the replies, and [`monitor`] the longest of them.
//! [`metrics`] defines the formats of metrics, [`stats`] the counters, [`distribution`] the
//! quantiles, and [`json`] and [`text`] the formats of values in Java.

#[cfg(feature = "admin")]
pub(crate) mod commands;
#[cfg_attr(not(feature = "admin"), allow(dead_code, reason = "used only by four-letter words"))]
pub(crate) mod distribution;
pub(crate) mod four_letter_words;
#[cfg_attr(not(feature = "admin"), allow(dead_code, reason = "used only by four-letter words"))]
pub(crate) mod json;
mod members;
#[cfg_attr(not(feature = "admin"), allow(dead_code, reason = "used only by four-letter words"))]
pub(crate) mod metrics;
pub(crate) mod monitor;
pub(crate) mod stats;
pub(crate) mod text;

/// A four-letter word, which a client sends in place of the length of its connect request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Word {
    name: [u8; 4],
    /// The argument of `stmk`; zero for other words.
    argument: i64,
}

/// The words of ZooKeeper 3.9.
const WORDS: [&[u8; 4]; 18] = [
    b"conf", b"cons", b"crst", b"dirs", b"dump", b"envi", b"gtmk", b"hash", b"isro", b"mntr",
    b"ruok", b"srst", b"srvr", b"stat", b"stmk", b"wchc", b"wchp", b"wchs",
];

/// The length of the argument of `stmk` in bytes.
pub(crate) const ARGUMENT_LEN: usize = 8;

impl Word {
    /// Returns the four-letter word that these bytes contain, or `None` if they contain none.
    /// `bytes` are the first four bytes of a connection. In most connections, they are the length
    /// of the first frame instead.
    pub(crate) fn recognise(bytes: [u8; 4]) -> Option<Self> {
        WORDS.contains(&&bytes).then_some(Self { name: bytes, argument: 0 })
    }

    /// Returns whether the client sends an argument after this word.
    pub(crate) fn has_argument(self) -> bool {
        &self.name == b"stmk"
    }

    /// Returns the word with its argument.
    pub(crate) fn with_argument(self, bytes: [u8; ARGUMENT_LEN]) -> Self {
        Self { argument: i64::from_be_bytes(bytes), ..self }
    }

    /// Returns the word as text.
    fn name(&self) -> &str {
        str::from_utf8(&self.name).expect("the words are ASCII")
    }
}

/// The four-letter words that the server answers: `4lw.commands.whitelist`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Whitelist {
    all: bool,
    words: Vec<Box<str>>,
}

impl Whitelist {
    /// Parses a comma-separated list of four-letter words. `*` allows all words, and `srvr` is
    /// always allowed.
    pub(crate) fn parse(list: &str) -> Self {
        let words = list.split(',').map(str::trim).filter(|word| !word.is_empty());
        let words: Vec<Box<str>> = words.map(Into::into).collect();
        Self { all: words.iter().any(|word| &**word == "*"), words }
    }

    /// Returns the entries that allow nothing, because they are no four-letter word.
    pub(crate) fn unknown_words(&self) -> impl Iterator<Item = &str> {
        let is_known =
            |word: &str| word == "*" || WORDS.iter().any(|known| *known == word.as_bytes());
        self.words.iter().map(|word| &**word).filter(move |word| !is_known(word))
    }

    /// Returns whether the server must read the sizes of files for its reply to this word. For a
    /// word that is not allowed, it reads nothing.
    pub(crate) fn needs_sizes(&self, word: Word) -> bool {
        matches!(&word.name, b"conf" | b"dirs") && self.allows(word)
    }

    /// Returns whether the server must count its open files for its reply to this word.
    pub(crate) fn needs_open_files(&self, word: Word) -> bool {
        &word.name == b"mntr" && self.allows(word)
    }

    fn allows(&self, word: Word) -> bool {
        let name = word.name();
        self.all || name == "srvr" || self.words.iter().any(|allowed| &**allowed == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn word(name: &[u8; 4]) -> Word {
        Word::recognise(*name).unwrap()
    }

    #[test]
    fn bytes_of_a_frame_length_are_not_mistaken_for_a_four_letter_word() {
        assert!(Word::recognise(44_i32.to_be_bytes()).is_none());
        assert!(Word::recognise(*b"GET ").is_none());
        assert_eq!(word(b"ruok").name(), "ruok");
    }

    #[test]
    fn every_four_letter_word_except_srvr_must_be_in_the_whitelist() {
        let list = Whitelist::parse(" ruok , mntr,");
        assert!(list.allows(word(b"ruok")) && list.allows(word(b"mntr")));
        assert!(list.allows(word(b"srvr")));
        assert!(!list.allows(word(b"wchs")));
        assert!(Whitelist::parse("srvr, *").allows(word(b"wchs")));
        assert!(!Whitelist::parse("").allows(word(b"ruok")));
    }

    /// Everyone who can connect can send these words.
    #[test]
    fn server_reads_no_files_for_a_word_that_is_not_allowed() {
        let (some, all) = (Whitelist::parse("srvr"), Whitelist::parse("*"));
        for name in [b"conf", b"dirs"] {
            assert!(all.needs_sizes(word(name)) && !some.needs_sizes(word(name)));
        }
        assert!(all.needs_open_files(word(b"mntr")) && !some.needs_open_files(word(b"mntr")));
    }
}
