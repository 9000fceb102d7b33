//! Checks rules of this project that a program can check. ARCHITECTURE.md explains them.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// All folders with Rust code of this project.
const FOLDERS: [&str; 11] = [
    "src",
    "recipes/src",
    "testing-server/src",
    "testing-server/macros/src",
    "testing-server/fuzz/targets",
    "cli/src",
    "cli/tests",
    "gssapi",
    "examples",
    "benchmarks",
    "tests",
];

/// The folders of crates that are published.
const PUBLISHED: [&str; 5] =
    ["src/", "recipes/src/", "testing-server/src/", "testing-server/macros/src/", "gssapi/src/"];

/// Files and folders whose code does not wait, and uses no clock, socket or file.
const PURE: [&str; 34] = [
    "src/framework/transact/attempt.rs",
    "src/sasl/",
    "src/session/",
    "src/proto/",
    "src/hosts/",
    "src/supervisor/refusals.rs",
    "gssapi/src/exchange.rs",
    "gssapi/src/explain.rs",
    "gssapi/src/server_name.rs",
    "testing-server/src/core/",
    "testing-server/src/ensemble/",
    "testing-server/src/dev/fault_disk/",
    "recipes/src/node/sequence.rs",
    "recipes/src/node/layout.rs",
    "recipes/src/cache/mirror",
    "recipes/src/counter/contention.rs",
    "recipes/src/member/member_names.rs",
    "recipes/src/partition/assignment.rs",
    "recipes/src/partition/plan.rs",
    "recipes/src/queue/contention.rs",
    "recipes/src/queue/names.rs",
    "recipes/src/queue/payload.rs",
    "recipes/src/queue/shards.rs",
    "recipes/src/configuration/version_index.rs",
    "recipes/src/configuration/visible_version.rs",
    "recipes/src/configuration/format.rs",
    "recipes/src/configuration/settings.rs",
    "recipes/src/transaction/decision.rs",
    "recipes/src/transaction/limits.rs",
    "recipes/src/transaction/record.rs",
    "recipes/src/transaction/rules.rs",
    "cli/src/lock/messages.rs",
    "cli/src/lock/supervision.rs",
    "cli/src/subtree/",
];

/// Names that must not occur in the files and folders in [`PURE`].
const IMPURE: [&str; 6] =
    ["tokio::", "Instant", "SystemTime", "std::fs", "std::net::Tcp", ".await"];

/// Pairs of files or folders in one package. Only one of the two may import the other: otherwise, a
/// reader could only understand both together.
const ONE_WAY: [(&str, &str); 5] = [
    ("src/io/", "src/event.rs"),
    ("src/io/", "src/watcher.rs"),
    ("recipes/src/cache/mirror", "recipes/src/cache/cached_node.rs"),
    ("recipes/src/cache/mirror", "recipes/src/cache/handle.rs"),
    ("testing-server/src/io/", "testing-server/src/config/"),
];

/// The main dependencies of the client, and how its code refers to them.
const USED_DEPENDENCIES: [(&str, &[&str]); 7] = [
    ("tokio", &["tokio::"]),
    ("bytes", &["bytes::"]),
    ("futures", &["futures::"]),
    ("backoff", &["backoff::"]),
    ("tracing", &["tracing::"]),
    ("thiserror", &["thiserror::"]),
    ("async-stream", &["async_stream::"]),
];

/// Folders in which all public functions document their errors and what happens when they are
/// dropped, and all public items are shown in an example.
const DOCUMENTED: [&str; 3] = ["src/", "recipes/src/", "gssapi/src/"];

/// Items that need no example, and the reason.
const UNSHOWN: [(&str, &str); 8] = [
    ("src/collect.rs", "hidden: for the server in testing-server"),
    ("src/event_queue.rs", "hidden: behind the streams of the client and the recipes"),
    ("src/io/tls/store/", "hidden: for the server in testing-server"),
    ("src/io/tls/trust.rs", "hidden: for the server in testing-server"),
    ("src/proto/", "mirrors the wire, for tools; what programs use is shown at the client"),
    ("src/session/", "hidden: the state machine behind the client"),
    ("src/sasl/challenge.rs", "hidden: for the server in testing-server"),
    ("src/sasl/digest.rs", "hidden: for the server in testing-server"),
];

const FILE_LINES_MAX: usize = 700;
/// Test files may be longer, because readers rarely look for a single function in them.
const TEST_FILE_LINES_MAX: usize = 900;
const FUNCTION_LINES_MAX: usize = 70;
const COLUMNS_MAX: usize = 100;
/// The maximum number of crates that the client links with default features, without itself.
const CRATES_MAX: usize = 30;

/// A source file of this project.
struct Source {
    /// The path from the root of the workspace.
    name: String,
    text: String,
    /// The same lines without comments and without the contents of literals.
    code: String,
}

impl Source {
    fn is_test(&self) -> bool {
        self.name.starts_with("tests/")
            || self.name.ends_with("/tests.rs")
            || self.name.ends_with("_tests.rs")
            || self.name.contains("/tests/")
    }

    fn is_in(&self, folders: &[&str]) -> bool {
        folders.iter().any(|folder| self.name.starts_with(folder))
    }

    /// Returns the lines of code and their numbers, which begin with 1, without the tests.
    fn code_outside_tests(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self.code.lines().enumerate();
        lines
            .take_while(|(_, line)| !self.is_test() && line.trim() != "#[cfg(test)]")
            .map(|(i, line)| (i + 1, line))
    }
}

/// A public item and its documentation.
struct Item {
    line: usize,
    /// The words before the name, such as `pub async fn`.
    keyword: String,
    name: String,
    /// The code before the body.
    signature: String,
    docs: String,
}

impl Item {
    /// Returns whether the documentation has a section with this name.
    fn has_section(&self, name: &str) -> bool {
        self.docs.lines().any(|line| line.trim() == format!("/// # {name}"))
    }

    /// Returns whether this is an old name, which is documented under the new one.
    fn is_deprecated(&self) -> bool {
        self.docs.lines().any(|line| line.starts_with("#[deprecated"))
    }

    fn is_function(&self) -> bool {
        self.keyword.ends_with(" fn")
    }

    /// Returns whether the documentation names a feature, even across a line break.
    fn names_feature(&self, feature: &str) -> bool {
        let docs = self.docs.lines().filter_map(|line| line.strip_prefix("///"));
        let words: Vec<&str> = docs.flat_map(str::split_whitespace).collect();
        words.join(" ").to_lowercase().contains(&format!("feature `{feature}`"))
    }
}

/// A module that is only compiled with a feature.
struct GatedModule<'a> {
    feature: &'a str,
    /// The module's file without its extension, or the file that contains the module.
    place: String,
    /// The module's lines in that file, which begin with 1.
    lines: Range<usize>,
}

impl GatedModule<'_> {
    fn contains(&self, source: &Source, item: &Item) -> bool {
        let rest = source.name.strip_prefix(&self.place[..]);
        rest.is_some_and(|rest| matches!(rest, "" | ".rs") || rest.starts_with('/'))
            && self.lines.contains(&item.line)
    }
}

/// Returns the feature that an attribute such as `#[cfg(feature = "tls")]` requires.
fn required_feature(line: &str) -> Option<&str> {
    line.trim().strip_prefix("#[cfg(feature = \"")?.strip_suffix("\")]")
}

/// Returns the modules of a file that require a feature.
fn gated_modules(source: &Source) -> Vec<GatedModule<'_>> {
    let lines: Vec<&str> = source.text.lines().collect();
    let around = ["/mod.rs", "/lib.rs", ".rs"].iter().find_map(|end| source.name.strip_suffix(end));
    let around = around.expect("every source ends with .rs");
    let mut found = Vec::new();
    for (at, &line) in lines.iter().enumerate() {
        let Some(feature) = required_feature(line) else { continue };
        let below = lines[at..].iter().position(|line| !line.trim_start().starts_with('#'));
        let start = at + below.expect("an attribute has an item");
        let mut words = lines[start].split_whitespace().skip_while(|word| *word != "mod");
        let Some(name) = words.nth(1) else { continue };
        found.push(if let Some(name) = name.strip_suffix(';') {
            GatedModule { feature, place: format!("{around}/{name}"), lines: 0..usize::MAX }
        } else {
            let indent = lines[start].len() - lines[start].trim_start().len();
            let end = format!("{}}}", &lines[start][..indent]);
            let len = lines[start..].iter().position(|line| *line == end);
            let lines = start..start + len.expect("a module ends") + 1;
            GatedModule { feature, place: source.name.clone(), lines }
        });
    }
    found
}

/// Returns the first line of the `impl` block that contains a method.
fn impl_around<'a>(source: &'a Source, method: &Item) -> &'a str {
    let above: Vec<&str> = source.code.lines().take(method.line).collect();
    let begins = above.iter().rev().find(|line| line.trim_start().starts_with("impl"));
    begins.copied().unwrap_or_default()
}

/// Returns the public types, traits and functions of a file.
fn public_items(source: &Source) -> Vec<Item> {
    let code: Vec<&str> = source.code_outside_tests().map(|(_, line)| line).collect();
    let text: Vec<&str> = source.text.lines().collect();
    let mut found = Vec::new();
    for (at, line) in code.iter().enumerate() {
        let Some((keyword, name)) = public_name(line) else { continue };
        let above = text[..at].iter().rev().map(|line| line.trim_start());
        let mut docs: Vec<&str> =
            above.take_while(|line| line.starts_with("///") || line.starts_with('#')).collect();
        docs.reverse();
        let rest = code[at..].join("\n");
        let signature = rest.split(['{', ';']).next().unwrap_or_default().to_owned();
        found.push(Item { line: at + 1, keyword, name, signature, docs: docs.join("\n") });
    }
    found
}

/// Returns the kind and the name of the public item that a line declares.
fn public_name(line: &str) -> Option<(String, String)> {
    const KINDS: [&str; 5] = ["struct", "enum", "trait", "type", "fn"];

    let words: Vec<&str> = line.split_whitespace().take(5).collect();
    let kind = words.iter().position(|word| KINDS.contains(word))?;
    let modifiers = &words[..kind];
    let is_public = modifiers.first() == Some(&"pub")
        && modifiers[1..].iter().all(|word| ["async", "const"].contains(word));
    let name = words.get(kind + 1).filter(|_| is_public)?;
    let end = name.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(name.len());
    Some((words[..=kind].join(" "), name[..end].to_owned()))
}

/// Returns the code of the examples in a documentation, without comments and literals.
fn examples(docs: &str) -> String {
    let mut shown = String::new();
    // The text after the opening fence of the current code block.
    let mut fence: Option<&str> = None;
    for line in docs.lines().map(str::trim_start) {
        let Some(line) = line.strip_prefix("///") else { continue };
        fence = match (line.trim_start().strip_prefix("```"), fence) {
            (Some(opened), None) => Some(opened),
            (Some(_), Some(_)) => None,
            (None, fence) => {
                if fence.is_some_and(|what| what != "text") {
                    shown.push_str(line);
                    shown.push('\n');
                }
                fence
            }
        };
    }
    code_only(&shown)
}

/// Returns the paths of an import without groups: `a::{b, c::d}` becomes `a::b` and `a::c::d`.
fn import_paths(tree: &str) -> Vec<String> {
    let Some((prefix, rest)) = tree.split_once('{') else { return vec![tree.trim().to_owned()] };
    let group = rest.rsplit_once('}').map_or(rest, |(group, _)| group);
    let mut paths = Vec::new();
    let mut depth = 0;
    for item in group.split(|c: char| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == ',' && depth == 0
    }) {
        let inner = import_paths(item).into_iter().filter(|path| !path.is_empty());
        paths.extend(inner.map(|path| format!("{}{path}", prefix.trim())));
    }
    paths
}

/// Returns the file of a path, such as `src/io/shared.rs` for `src/io/shared/Shared`. The last
/// names may be those of items.
fn file_of<'a>(sources: &'a [Source], path: &str) -> Option<&'a str> {
    let modules = std::iter::successors(Some(path), |path| Some(path.rsplit_once('/')?.0));
    modules.into_iter().find_map(|module| {
        let files = ["", "/mod", "/lib"].map(|file| format!("{module}{file}.rs"));
        sources.iter().map(|source| &source.name[..]).find(|name| files.iter().any(|f| f == name))
    })
}

/// Returns the files from which a file imports something, without the imports of its tests. An
/// import from a module counts as an import of everything that this module imports, so a name that
/// the root of a package exports leads to all files.
fn imports<'a>(sources: &'a [Source], source: &Source) -> BTreeSet<&'a str> {
    let (package, _) = source.name.split_once("src/").expect("packages have their code in src/");
    let module = ["/mod.rs", "/lib.rs", ".rs"].iter().find_map(|end| source.name.strip_suffix(end));
    let module = module.expect("every source ends with .rs");
    let above = module.rsplit_once('/').map_or(module, |(above, _)| above);
    let code: Vec<&str> = source.code_outside_tests().map(|(_, line)| line).collect();
    let code = code.join("\n");
    let statements = code.split(';').filter_map(|code| Some(code.rsplit_once("use ")?.1));
    let files = statements.flat_map(import_paths).filter_map(|path| {
        let (first, rest) = path.split_once("::")?;
        let rest = rest.replace("::", "/");
        let path = match first {
            "crate" => format!("{package}src/{rest}"),
            "super" => format!("{above}/{rest}"),
            "self" => format!("{module}/{rest}"),
            _ => format!("{module}/{first}/{rest}"),
        };
        file_of(sources, &path)
    });
    files.filter(|file| *file != source.name).collect()
}

/// Returns the shortest chain of imports from a file in one place to a file in another.
fn import_chain(sources: &[Source], from: &str, to: &str) -> Option<String> {
    let is_there = |place| sources.iter().any(|source| source.is_in(&[place]));
    assert!(is_there(from) && is_there(to), "{from} or {to} does not exist");
    let starts = sources.iter().filter(|source| source.is_in(&[from]));
    let mut chains: VecDeque<Vec<&str>> = starts.map(|source| vec![&source.name[..]]).collect();
    let mut seen = BTreeSet::new();
    while let Some(chain) = chains.pop_front() {
        let last = chain.last().expect("a chain has a start");
        if last.starts_with(to) {
            return Some(chain.join(" -> "));
        }
        let source =
            sources.iter().find(|source| source.name == *last).filter(|_| seen.insert(*last));
        for next in source.map(|source| imports(sources, source)).unwrap_or_default() {
            chains.push_back([&chain[..], &[next]].concat());
        }
    }
    None
}

/// Violations of a rule, which are all reported together.
#[derive(Default)]
struct Violations(Vec<String>);

impl Violations {
    fn add(&mut self, source: &Source, line: usize, what: &str) {
        self.0.push(format!("{}:{line}: {what}", source.name));
    }

    #[track_caller]
    fn assert_none(self) {
        assert!(self.0.is_empty(), "\n{}\n", self.0.join("\n"));
    }
}

fn root() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("tests/ has a parent").to_owned()
}

/// Returns all source files. They are read only once, because most tests need all of them.
fn sources() -> &'static [Source] {
    static SOURCES: LazyLock<Vec<Source>> = LazyLock::new(read_sources);
    &SOURCES
}

fn read_sources() -> Vec<Source> {
    let mut files = Vec::new();
    for folder in FOLDERS {
        collect(&root().join(folder), &mut files);
    }
    files.sort();
    assert!(files.len() > 30, "only {} files were found", files.len());
    files
        .into_iter()
        .map(|file| {
            let name = file.strip_prefix(root()).expect("the file is below the root");
            let name = name.to_str().expect("names are UTF-8").to_owned();
            let text = fs::read_to_string(&file).expect("sources are UTF-8");
            let code = code_only(&text);
            Source { name, text, code }
        })
        .collect()
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("the folder exists") {
        let path = entry.expect("the folder can be read").path();
        if path.is_dir() && path.file_name().is_some_and(|name| name != "target") {
            collect(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// Removes comments and the contents of literals, and keeps all line breaks.
fn code_only(text: &str) -> String {
    let mut code = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let (len, kept) = match first {
            '/' if rest.starts_with("//") => (rest.find('\n').unwrap_or(rest.len()), false),
            '/' if rest.starts_with("/*") => (block_comment_len(rest), false),
            '"' => (string_len(rest), false),
            'r' if starts_raw_string(rest, &code) => (raw_string_len(rest), false),
            '\'' => match char_len(rest) {
                Some(len) => (len, false),
                None => (1, true),
            },
            _ => (first.len_utf8() + plain_len(&rest[first.len_utf8()..]), true),
        };
        let (taken, after) = rest.split_at(len);
        if kept {
            code.push_str(taken);
        } else {
            code.extend(taken.chars().filter(|c| *c == '\n'));
            code.push(' ');
        }
        rest = after;
    }
    code
}

/// Returns the number of bytes before the first one that may begin a comment or a literal.
fn plain_len(text: &str) -> usize {
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest
        && !matches!((first, after), (b'/' | b'"' | b'\'', _) | (b'r', [b'"' | b'#', ..]))
    {
        rest = after;
    }
    text.len() - rest.len()
}

fn block_comment_len(text: &str) -> usize {
    let mut depth = 0;
    let mut at = 0;
    while at < text.len() {
        if text[at..].starts_with("/*") {
            (depth, at) = (depth + 1, at + 2);
        } else if text[at..].starts_with("*/") {
            (depth, at) = (depth - 1, at + 2);
            if depth == 0 {
                break;
            }
        } else {
            at += text[at..].chars().next().map_or(1, char::len_utf8);
        }
    }
    at
}

fn string_len(text: &str) -> usize {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

fn starts_raw_string(text: &str, before: &str) -> bool {
    // An identifier may end with `r`. A raw string's prefix is a separate word, or follows `b`.
    let word = |c: char| c.is_alphanumeric() || c == '_';
    let mut before = before.strip_suffix('b').unwrap_or(before).chars();
    let after = text[1..].trim_start_matches('#');
    !before.next_back().is_some_and(word) && after.starts_with('"')
}

fn raw_string_len(text: &str) -> usize {
    let hashes = text[1..].chars().take_while(|c| *c == '#').count();
    let end = format!("\"{}", "#".repeat(hashes));
    let start = 1 + hashes + 1;
    text[start..].find(&end).map_or(text.len(), |at| start + at + end.len())
}

/// Returns the length of a character literal, or `None` for a lifetime.
fn char_len(text: &str) -> Option<usize> {
    let body = &text[1..];
    if body.starts_with('\\') {
        return body[2..].find('\'').map(|at| 1 + 2 + at + 1);
    }
    let c = body.chars().next()?;
    body[c.len_utf8()..].starts_with('\'').then(|| 1 + c.len_utf8() + 1)
}

/// Returns the first line and the number of lines of each function in a file.
fn functions(code: &str) -> Vec<(usize, usize)> {
    let lines: Vec<&str> = code.lines().collect();
    let mut found = Vec::new();
    for (start, line) in lines.iter().enumerate() {
        if !is_function(line) {
            continue;
        }
        let mut depth = 0;
        let mut opened = false;
        for (end, line) in lines.iter().enumerate().skip(start) {
            for c in line.chars() {
                depth += i32::from(c == '{') - i32::from(c == '}');
                opened |= c == '{';
            }
            if (opened && depth == 0) || (!opened && line.trim_end().ends_with(';')) {
                found.push((start + 1, end - start + 1));
                break;
            }
        }
    }
    found
}

fn is_function(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let before = words.by_ref().take_while(|word| *word != "fn");
    let modifiers = ["async", "const", "unsafe", "extern"];
    let plain = before
        .collect::<Vec<_>>()
        .iter()
        .all(|word| word.starts_with("pub") || word.ends_with(')') || modifiers.contains(word));
    plain && line.split_whitespace().any(|word| word == "fn")
}

/// Returns whether `needle` occurs in `line`, and not as a part of a longer name.
fn has_word(line: &str, needle: &str) -> bool {
    let word = |c: char| c.is_alphanumeric() || c == '_';
    let inside = needle.ends_with(word);
    line.match_indices(needle).any(|(at, _)| {
        let before = line[..at].chars().next_back().is_some_and(word);
        let after = line[at + needle.len()..].chars().next().is_some_and(word);
        !(needle.starts_with(word) && before || inside && after)
    })
}

#[test]
fn every_source_file_begins_with_a_description() {
    let mut violations = Violations::default();
    for source in sources() {
        if !source.text.starts_with("//!") {
            violations.add(source, 1, "does not start with //!");
        }
    }
    violations.assert_none();
}

/// There are limits for files, functions and lines.
#[test]
fn source_code_respects_all_length_limits() {
    let mut violations = Violations::default();
    for source in sources() {
        let limit = if source.is_test() { TEST_FILE_LINES_MAX } else { FILE_LINES_MAX };
        let lines = source.text.lines().count();
        if lines > limit {
            violations.add(source, lines, &format!("is longer than {limit} lines"));
        }
        for (i, line) in source.text.lines().enumerate() {
            if line.chars().count() > COLUMNS_MAX {
                violations.add(source, i + 1, &format!("is wider than {COLUMNS_MAX}"));
            }
        }
        let code: Vec<&str> = source.code_outside_tests().map(|(_, line)| line).collect();
        for (line, len) in functions(&code.join("\n")) {
            if len > FUNCTION_LINES_MAX {
                let what = format!("is a function of {len} lines");
                violations.add(source, line, &what);
            }
        }
    }
    violations.assert_none();
}

#[test]
fn code_contains_no_unfinished_parts() {
    let mut violations = Violations::default();
    for source in sources() {
        for (i, line) in source.code.lines().enumerate() {
            for undone in ["todo!(", "unimplemented!(", "#[ignore", "dbg!("] {
                if line.contains(undone) {
                    violations.add(source, i + 1, undone);
                }
            }
        }
    }
    violations.assert_none();
}

#[test]
fn published_crates_contain_no_unwrap_calls() {
    let mut violations = Violations::default();
    for source in sources() {
        if !source.is_in(&PUBLISHED) {
            continue;
        }
        for (line, code) in source.code_outside_tests() {
            if code.contains(".unwrap()") {
                violations.add(source, line, "unwraps; expect(\"why\") or return an error");
            }
        }
    }
    violations.assert_none();
}

#[test]
fn files_marked_as_pure_use_no_io_or_clock() {
    let mut violations = Violations::default();
    let mut seen = BTreeSet::new();
    for source in sources() {
        let Some(folder) = PURE.iter().find(|folder| source.is_in(&[**folder])) else {
            continue;
        };
        seen.insert(*folder);
        for (i, line) in source.code.lines().enumerate() {
            for impure in IMPURE {
                if has_word(line, impure) {
                    violations.add(source, i + 1, &format!("{impure} in a pure file"));
                }
            }
        }
    }
    for folder in PURE {
        if !seen.contains(&folder) {
            violations.0.push(format!("{folder} does not exist"));
        }
    }
    violations.assert_none();
}

#[test]
fn modules_that_must_be_separable_do_not_import_each_other() {
    let sources = sources();
    let mut violations = Violations::default();
    for (one, other) in ONE_WAY {
        let way = import_chain(sources, one, other);
        let back = import_chain(sources, other, one);
        if let (Some(way), Some(back)) = (way, back) {
            violations.0.push(format!("{one} and {other} import each other: {way}; {back}"));
        }
    }
    violations.assert_none();
}

#[test]
fn tests_do_not_sleep() {
    let mut violations = Violations::default();
    for source in sources() {
        let outside = source.code_outside_tests().count();
        let code = source.code.lines().zip(source.text.lines()).enumerate();
        for (i, (code, text)) in code.skip(outside) {
            let has_reason = text.contains("// ");
            if has_word(code, "sleep(") && !has_reason {
                violations.add(source, i + 1, "sleeps without a comment with the reason");
            }
        }
    }
    violations.assert_none();
}

/// A type needs an example of its own. A function must occur in any example of its file, because
/// several short functions are shown together.
#[test]
fn public_items_are_shown_in_examples() {
    let mut violations = Violations::default();
    let mut skipped = BTreeSet::new();
    let mut seen = 0;
    for source in sources() {
        if !source.is_in(&DOCUMENTED) {
            continue;
        }
        if let Some(place) = UNSHOWN.iter().find(|(place, _)| source.is_in(&[place])) {
            skipped.insert(place);
            continue;
        }
        let shown_nearby = examples(&source.text);
        for item in public_items(source).iter().filter(|item| !item.is_deprecated()) {
            let is_shown = match item.is_function() {
                true => has_word(&shown_nearby, &item.name),
                false => !examples(&item.docs).is_empty(),
            };
            if !is_shown {
                violations.add(source, item.line, &format!("no example shows {}", item.name));
            }
            seen += 1;
        }
    }
    assert!(seen > 300, "only {seen} items were found");
    assert_eq!(skipped.len(), UNSHOWN.len(), "of UNSHOWN, only {skipped:?} exist");
    violations.assert_none();
}

#[test]
fn public_functions_document_errors_and_cancel_safety() {
    let mut violations = Violations::default();
    for source in sources() {
        if !source.is_in(&DOCUMENTED) {
            continue;
        }
        let items = public_items(source);
        for item in items.iter().filter(|item| item.is_function() && !item.is_deprecated()) {
            let (_, returned) = item.signature.split_once("->").unwrap_or_default();
            let fails = has_word(returned, "Result") || has_word(returned, "Reply");
            if fails && !item.has_section("Errors") {
                violations.add(source, item.line, &format!("{} has no # Errors", item.name));
            }
            let waits = item.keyword.contains("async") || has_word(returned, "Future");
            if waits && !item.has_section("Cancel safety") {
                let what = format!("{} has no # Cancel safety", item.name);
                violations.add(source, item.line, &what);
            }
        }
    }
    violations.assert_none();
}

/// Programs can read streams without another crate, because each stream has a method `recv`.
#[test]
fn public_streams_have_a_recv_method() {
    let mut violations = Violations::default();
    let mut seen = 0;
    for source in sources() {
        let is_hidden = UNSHOWN.iter().any(|(place, _)| source.is_in(&[place]));
        if !source.is_in(&DOCUMENTED) || is_hidden {
            continue;
        }
        let items = public_items(source);
        for item in &items {
            let is_stream = has_word(&source.code, &format!("Stream for {}", item.name));
            let is_recv = |method: &Item| {
                method.name == "recv" && has_word(impl_around(source, method), &item.name)
            };
            if is_stream && !items.iter().any(is_recv) {
                violations.add(source, item.line, &format!("{} has no recv()", item.name));
            }
            if item.signature.contains("-> impl Stream") {
                violations.add(source, item.line, &format!("{} returns no named type", item.name));
            }
            seen += usize::from(is_stream);
        }
    }
    assert!(seen > 20, "only {seen} streams were found");
    violations.assert_none();
}

/// An item with its own `cfg` attribute must name the feature. In a module that requires a feature,
/// the documentation of a type also counts for its methods.
#[test]
fn documentation_names_the_feature_that_an_item_requires() {
    let sources: Vec<_> = sources().iter().filter(|source| source.is_in(&DOCUMENTED)).collect();
    let modules: Vec<_> = sources.iter().copied().flat_map(gated_modules).collect();
    let mut violations = Violations::default();
    let mut seen = BTreeSet::new();
    for source in sources {
        if UNSHOWN.iter().any(|(place, _)| source.is_in(&[place])) {
            continue;
        }
        let items = public_items(source);
        for item in items.iter().filter(|item| !item.is_deprecated()) {
            let owner = if item.is_function() { impl_around(source, item) } else { "" };
            let own = item.docs.lines().filter_map(required_feature);
            let own = own.map(|feature| (feature, false));
            let around = modules.iter().filter(|module| module.contains(source, item));
            let around = around.map(|module| {
                let mut types = items.iter().filter(|other| !other.is_function());
                let is_named =
                    |t: &Item| has_word(owner, &t.name) && t.names_feature(module.feature);
                (module.feature, types.any(is_named))
            });
            for (feature, is_named_by_type) in own.chain(around) {
                seen.insert(feature.to_owned());
                if !is_named_by_type && !item.names_feature(feature) {
                    let what = format!("{} does not name the feature `{feature}`", item.name);
                    violations.add(source, item.line, &what);
                }
            }
        }
    }
    assert!(seen.len() > 5, "only {seen:?} were found");
    violations.assert_none();
}

#[test]
fn documentation_is_built_with_all_features() {
    for package in ["", "recipes", "testing-server"] {
        let manifest = root().join(package).join("Cargo.toml");
        let text = fs::read_to_string(&manifest).expect("the package has a manifest");
        let (_, section) = text.split_once("[package.metadata.docs.rs]\n").unwrap_or_default();
        let mut settings = section.lines().take_while(|line| !line.starts_with('['));
        assert!(settings.any(|line| line == "all-features = true"), "{}", manifest.display());
    }
}

#[test]
fn client_uses_all_its_main_dependencies() {
    let code: String = sources()
        .iter()
        .filter(|source| source.is_in(&["src/"]))
        .map(|source| &source.code[..])
        .collect();
    for (dependency, signs) in USED_DEPENDENCIES {
        let used = signs.iter().any(|sign| has_word(&code, sign));
        assert!(used, "{dependency} is not used by name in src/");
    }
}

#[test]
fn client_depends_on_few_crates() {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--package", "znode", "--edges"])
        .args(["normal,no-proc-macro", "--prefix", "none", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    let listed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let crates: BTreeSet<String> = listed
        .lines()
        .map(|line| line.split_whitespace().take(2).collect::<Vec<_>>().join(" "))
        .filter(|name| !name.is_empty() && !name.starts_with("znode "))
        .collect();
    assert!(!crates.is_empty(), "cargo tree has listed nothing");
    assert!(crates.len() <= CRATES_MAX, "{}: {crates:?}", crates.len());
}

#[test]
fn readme_and_changelog_name_the_version_of_each_crate() {
    for file in ["CHANGELOG.md", "README.md"] {
        let text = fs::read_to_string(root().join(file)).expect("the file exists");
        for name in ["znode", "znode-recipes", "znode-testing", "znode-testing-macros"] {
            let wanted = format!("`{name}` {}", env!("CARGO_PKG_VERSION"));
            assert!(text.contains(&wanted), "{file} does not mention {wanted}");
        }
    }
}

#[test]
fn checks_of_code_ignore_comments_and_literals() {
    let text = r##"
let a = "// no {"; // yes { "
/* { /* { */ { */ let b = '{'; let c: &'static str = r#"{ " {"#;
let d = b'\''; let e = "\"{"; let var"##;
    let code = code_only(text);
    assert_eq!(code.matches('{').count(), 0, "{code}");
    assert_eq!(code.lines().count(), text.lines().count());
    for kept in ["let a =", "let b =", "let c: &'static str", "let e", "let var"] {
        assert!(code.contains(kept), "{kept}: {code}");
    }
    let code = "fn a() {\n}\n    pub(crate) async fn b(\n) {\n {\n }\n}\ntype F = fn();\n";
    assert_eq!(functions(code), [(1, 2), (3, 5)]);
    assert!(has_word("let x = Instant::now()", "Instant"));
    assert!(!has_word("let x = InstantNoodles", "Instant"));
    assert!(!has_word("my_tokio::x", "tokio::"));
}

#[test]
fn checks_of_examples_ignore_text_outside_of_rust_code_blocks() {
    let text = "/// What it is.\n///\n/// ```text\n/// drawn\n/// ```\n///\n/// ```no_run\n\
         /// shown(\"told\"); // said\n/// ```\n#[derive(Debug)]\npub struct Thing<T>(T);\n\n\
         impl<T> Thing<T> {\n    /// Works.\n    ///\n    /// # Errors\n    /// Always.\n\
         \x20   pub const async fn work(\n    ) -> Result<(), T> {\n    }\n\n\
         \x20   pub(crate) fn hidden() {}\n}\n\n#[cfg(test)]\npub struct Untold;\n";
    let source = Source { name: "a.rs".into(), code: code_only(text), text: text.into() };
    let [thing, work] = &public_items(&source)[..] else { panic!("two items are public") };
    assert_eq!((thing.line, &thing.name[..], &work.name[..]), (11, "Thing", "work"));
    assert_eq!(examples(&thing.docs).trim(), "shown( );");
    assert!(!thing.is_function() && work.is_function() && work.keyword.contains("async"));
    assert!(work.has_section("Errors") && !work.has_section("Cancel safety"));
    assert!(has_word(&work.signature, "Result") && examples(&work.docs).is_empty());
}
