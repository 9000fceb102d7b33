//! Parses the command line of `znode-server`.

use std::ffi::OsString;

use super::config_file::Search;

/// What the command line requests.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Request {
    Help,
    Version,
    /// Run this number of servers with data in memory.
    Ephemeral(u64),
    /// Run the server that this file describes.
    Run(OsString),
    /// Do what Apache's `zkServer.sh` does for this command.
    Control(Command, Search),
}

/// The commands of `zkServer.sh` that need a `zoo.cfg`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    Start,
    StartForeground,
    Stop,
    Restart,
    Status,
    PrintCmd,
}

const COMMANDS: [(&str, Command); 6] = [
    ("start", Command::Start),
    ("start-foreground", Command::StartForeground),
    ("stop", Command::Stop),
    ("restart", Command::Restart),
    ("status", Command::Status),
    ("print-cmd", Command::PrintCmd),
];

/// The words that can be suggested for a mistyped word, besides the commands.
const OTHER_WORDS: [&str; 6] =
    ["--config", "--ephemeral", "--help", "--version", "help", "version"];

/// The maximum number of wrong letters in a mistyped word for which another word is suggested.
const WRONG_LETTERS_MAX: usize = 2;

/// Reads the arguments of the program, except for system properties.
///
/// # Errors
/// An argument is invalid. The message says what is allowed, or which word was probably meant.
pub(super) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Request, String> {
    let mut words = separated(arguments);
    if words.iter().any(|word| word == "--help" || word == "-h") {
        return Ok(Request::Help);
    }

    let folder = take_folder(&mut words)?;
    let mut words = words.into_iter();
    let Some(first) = words.next() else {
        let why = "a command or a zoo.cfg is missing; `znode-server start` starts a server";
        return Err(why.to_owned());
    };

    let request = if let Some((_, command)) = COMMANDS.iter().find(|(name, _)| first == *name) {
        // Scripts pass an empty word if a variable is not set.
        let file = words.next().filter(|file| !file.is_empty());
        Request::Control(*command, Search { file, folder })
    } else if folder.is_some() {
        return Err("--config: requires a command that reads a zoo.cfg, such as start".to_owned());
    } else {
        match first.to_str() {
            Some("help") => Request::Help,
            Some("version" | "--version" | "-V") => Request::Version,
            Some("--ephemeral") => Request::Ephemeral(count(words.next())?),
            Some("print-classpath") => {
                let why = "this server does not run on Java and has no class path";
                let other = "print-cmd prints the command that runs the server";
                return Err(format!("print-classpath: {why}; {other}"));
            }
            Some(word) if word.starts_with('-') || words.len() > 0 => return Err(unknown(word)),
            _ => Request::Run(first),
        }
    };

    match words.next() {
        None => Ok(request),
        Some(extra) => Err(format!("unexpected argument: {}", extra.to_string_lossy())),
    }
}

/// Returns the command or option that was probably meant by a mistyped word.
pub(super) fn suggestion(word: &str) -> Option<&'static str> {
    let names = COMMANDS.iter().map(|(name, _)| *name).chain(OTHER_WORDS);
    let distances = names.map(|name| (wrong_letters(word, name), name));
    let (wrong, name) = distances.min_by_key(|(wrong, _)| *wrong)?;
    (wrong <= WRONG_LETTERS_MAX && 2 * wrong < word.len()).then_some(name)
}

fn unknown(word: &str) -> String {
    match suggestion(word) {
        Some(meant) => format!("{word}: no such command or option; did you mean {meant}?"),
        None => format!("{word}: no such command or option"),
    }
}

/// Splits arguments such as `--config=conf` into the option and its value.
fn separated(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut words = Vec::new();
    for argument in arguments {
        let option = argument.to_str().filter(|text| text.starts_with("--"));
        match option.and_then(|text| text.split_once('=')) {
            Some((name, value)) => words.extend([name, value].map(OsString::from)),
            None => words.push(argument),
        }
    }
    words
}

/// Removes the option `--config` and returns its value.
fn take_folder(words: &mut Vec<OsString>) -> Result<Option<OsString>, String> {
    let Some(at) = words.iter().position(|word| word == "--config") else { return Ok(None) };
    words.remove(at);
    if at == words.len() {
        return Err("--config: must be followed by the directory of zoo.cfg".to_owned());
    }
    Ok(Some(words.remove(at)))
}

/// Reads the number of servers, which defaults to one.
fn count(word: Option<OsString>) -> Result<u64, String> {
    let Some(word) = word else { return Ok(1) };
    let count = word.to_str().and_then(|word| word.parse().ok());
    count.ok_or_else(|| {
        let word = word.to_string_lossy();
        format!("--ephemeral {word}: the count of servers must be a whole number, such as 3")
    })
}

/// Returns how many letters must be inserted, removed or replaced to turn a word into a name, which
/// is in ASCII.
fn wrong_letters(word: &str, name: &str) -> usize {
    // For each beginning of the name: the distance from what has been read of the word.
    let mut distances: Vec<usize> = (0..=name.len()).collect();
    for (read, typed) in word.chars().enumerate() {
        let mut before = distances[0];
        distances[0] = read + 1;
        for (at, letter) in name.chars().enumerate() {
            let replaced = before + usize::from(typed != letter);
            before = distances[at + 1];
            distances[at + 1] = replaced.min(before + 1).min(distances[at] + 1);
        }
    }
    distances[name.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(line: &str) -> Result<Request, String> {
        parse(line.split_whitespace().map(OsString::from))
    }

    fn control(command: Command, file: Option<&str>, folder: Option<&str>) -> Request {
        let [file, folder] = [file, folder].map(|word| word.map(OsString::from));
        Request::Control(command, Search { file, folder })
    }

    #[test]
    fn arguments_select_the_command_and_the_zoo_cfg() {
        for (line, expected) in [
            ("start", control(Command::Start, None, None)),
            ("stop zoo.cfg", control(Command::Stop, Some("zoo.cfg"), None)),
            ("--config conf status", control(Command::Status, None, Some("conf"))),
            ("restart --config=conf a", control(Command::Restart, Some("a"), Some("conf"))),
            ("conf/zoo.cfg", Request::Run("conf/zoo.cfg".into())),
            ("--ephemeral", Request::Ephemeral(1)),
            ("--ephemeral=3", Request::Ephemeral(3)),
            ("version", Request::Version),
            ("start --help", Request::Help),
        ] {
            assert_eq!(request(line), Ok(expected), "{line}");
        }
    }

    #[test]
    fn error_about_a_mistyped_word_suggests_the_correct_word() {
        for (line, meant) in [
            ("--ephmeral", "--ephemeral"),
            ("-ephemeral 3", "--ephemeral"),
            ("strat zoo.cfg", "start"),
            ("start-forground zoo.cfg", "start-foreground"),
            ("stats zoo.cfg", "status"),
            ("-version", "--version"),
            ("--start", "start"),
        ] {
            let error = request(line).unwrap_err();
            assert!(error.ends_with(&format!("; did you mean {meant}?")), "{line}: {error}");
        }
        for word in ["-x", "--fast", "zoo.cfg", "-Xmx1g", ""] {
            assert_eq!(suggestion(word), None, "{word}");
        }
    }

    #[test]
    fn errors_name_the_invalid_argument() {
        for (line, part) in [
            ("", "a command or a zoo.cfg is missing"),
            ("start a b", "unexpected argument: b"),
            ("--version now", "unexpected argument: now"),
            ("start --config", "--config: must be followed by the directory"),
            ("--config conf zoo.cfg", "--config: requires a command"),
            ("--ephemeral many", "--ephemeral many: the count of servers must be a whole number"),
            ("print-classpath", "does not run on Java"),
            ("--fast", "--fast: no such command or option"),
        ] {
            let error = request(line).unwrap_err();
            assert!(error.contains(part), "{line}: {error}");
        }
    }
}
