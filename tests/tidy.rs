//! Checks the rules that protect the design. ARCHITECTURE.md explains them.
//!
//! The checks read lines of text, and rely on the layout that rustfmt gives them.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::path::Path;

/// The directories with the code of the product.
const DIRECTORIES: [&str; 5] =
    ["src", "recipes/src", "testing-server/src", "cli/src", "gssapi/src"];

/// Sans-IO files and directories: their code does not wait, and uses no clock, socket or file.
const SANS_IO: &[&str] = &[
    "src/error/refusals.rs",
    "src/framework/transact/attempt.rs",
    "src/framework/walk/plan.rs",
    "src/framework/witness/proof.rs",
    "src/io/session_file/record.rs",
    "src/types/acl_rules.rs",
    "src/types/backoff.rs",
    "src/types/random.rs",
    "src/sasl/",
    "src/session/",
    "src/proto/",
    "src/hosts/",
    "src/supervisor/identities.rs",
    "gssapi/src/exchange.rs",
    "gssapi/src/explain.rs",
    "gssapi/src/server_name.rs",
    "testing-server/src/core/",
    "testing-server/src/ensemble/",
    "testing-server/src/properties.rs",
    "testing-server/src/dev/fault_disk/",
    "recipes/src/node/sequence",
    "recipes/src/node/layout.rs",
    "recipes/src/node/witness/chain",
    "recipes/src/node/witness/verdict.rs",
    "recipes/src/cache/mirror",
    "recipes/src/counter/contention.rs",
    "recipes/src/leader/job/checkpoint.rs",
    "recipes/src/leader/job/clocks.rs",
    "recipes/src/leader/job_order.rs",
    "recipes/src/lock/view.rs",
    "recipes/src/lock/give_up.rs",
    "recipes/src/member/member_names.rs",
    "recipes/src/partition/assignment.rs",
    "recipes/src/partition/plan.rs",
    "recipes/src/partition/retakes.rs",
    "recipes/src/partition/signature.rs",
    "recipes/src/queue/search/backlog",
    "recipes/src/queue/format/names.rs",
    "recipes/src/queue/format/payload.rs",
    "recipes/src/queue/sharded/shards.rs",
    "recipes/src/configuration/version_index.rs",
    "recipes/src/configuration/visible_version.rs",
    "recipes/src/configuration/format.rs",
    "recipes/src/configuration/settings.rs",
    "recipes/src/transaction/decision.rs",
    "recipes/src/transaction/limits.rs",
    "recipes/src/transaction/record.rs",
    "recipes/src/transaction/rules.rs",
    "cli/src/holders/rules.rs",
    "cli/src/lock/messages.rs",
    "cli/src/lock/supervision.rs",
    "cli/src/subtree/",
];

/// Names that must not occur in the files and directories in [`SANS_IO`].
const NEEDS_IO: [&str; 6] =
    ["tokio::", "Instant", "SystemTime", "std::fs", "std::net::Tcp", ".await"];

/// Names that need a tokio runtime on the calling thread. The client and the recipes use
/// `Client::runtime` instead, because their callers may have none.
const NEEDS_RUNTIME: [&str; 9] = [
    "tokio::spawn",
    "tokio::runtime",
    "tokio::net",
    "tokio::fs",
    "tokio::task::spawn",
    "tokio::task::spawn_blocking",
    "tokio::task::yield_now",
    "tokio::task::JoinSet",
    "tokio::time",
];

/// Files that implement `Client::runtime`, or whose futures run only in tasks of the client.
const HAS_RUNTIME: [&str; 14] = [
    "src/io/rt/abort_on_drop.rs",
    "src/io/batching.rs",
    "src/io/rt/clock.rs",
    "src/io/net/dial.rs",
    "src/io/rt/file_reads.rs",
    "src/io/rt/timer.rs",
    "src/io/rt/own_thread.rs",
    "src/io/rt/runtime.rs",
    "src/io/net/probe.rs",
    "src/io/send_task.rs",
    "src/io/shared.rs",
    "src/io/net/staggered.rs",
    "src/io/net/tcp.rs",
    "src/io/tls/loader.rs",
];

/// The layers of the client, from the bottom. No file may use anything from a higher layer.
const LAYERS: &[&[&str]] = &[
    &["src/proto/"],
    &["src/types/"],
    &["src/hosts/"],
    &["src/sasl/", "src/tap/"],
    &["src/session/"],
    &["src/error/"],
    &["src/io/"],
    // These all add methods to `Client`, or use it.
    &["src/client/", "src/ops/", "src/framework/", "src/connect/", "src/supervisor/"],
];

/// Pairs of files or directories in one package. Only one of the two may import the other:
/// otherwise, a reader could only understand both together.
const ONE_WAY: &[(&str, &str)] = &[
    ("recipes/src/cache/mirror", "recipes/src/cache/cached_node.rs"),
    ("recipes/src/cache/mirror", "recipes/src/cache/handle.rs"),
    ("recipes/src/node/", "recipes/src/guard/"),
    ("testing-server/src/io/", "testing-server/src/config/"),
];

/// Directories in which all public functions document their errors and their cancel safety.
const DOCUMENTED: [&str; 3] = ["src/", "recipes/src/", "gssapi/src/"];

/// A source file.
struct Source {
    /// The path from the root of the workspace.
    name: String,
    text: String,
}

impl Source {
    /// Returns the lines before the tests.
    fn lines_outside_tests(&self) -> Vec<&str> {
        let is_test = ["/tests.rs", "_tests.rs", "/tests/"].iter().any(|p| self.name.contains(p));
        self.text.lines().take_while(|line| !is_test && line.trim() != "#[cfg(test)]").collect()
    }
}

/// Returns all source files in [`DIRECTORIES`].
fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ has a parent");
    let mut directories: Vec<String> = DIRECTORIES.map(String::from).into();
    let mut sources = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory)).expect("the directory exists") {
            let entry = entry.expect("the directory can be read");
            let name = format!("{directory}/{}", entry.file_name().display());
            if entry.path().is_dir() {
                directories.push(name);
            } else if name.ends_with(".rs") {
                let text = fs::read_to_string(entry.path()).expect("sources are UTF-8");
                sources.push(Source { name, text });
            }
        }
    }
    sources
}

/// Returns a line without its comment.
fn code(line: &str) -> &str {
    if line.trim_start().starts_with("//") { "" } else { line.split(" // ").next().unwrap_or(line) }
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
    let code: Vec<&str> = source.lines_outside_tests().into_iter().map(code).collect();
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

/// Returns the files of the client that a file names with `crate::`, also outside of its imports.
fn files_named_by_path<'a>(sources: &'a [Source], source: &Source) -> BTreeSet<&'a str> {
    let mut files = BTreeSet::new();
    for line in source.lines_outside_tests() {
        // An exported macro has its path in the root, wherever it is defined.
        let line = code(line).replace("$crate::", "");
        for rest in line.split("crate::").skip(1) {
            let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
            let path = &rest[..end.unwrap_or(rest.len())];
            // The path is empty before a group, whose members `imports` finds.
            if !path.is_empty() {
                files.extend(file_of(sources, &format!("src/{}", path.replace("::", "/"))));
            }
        }
    }
    files
}

/// Returns the index in [`LAYERS`] of a file of the client. The root of the crate exports names of
/// all layers, so the files beside it belong to the top.
fn layer_of(file: &str) -> usize {
    if Path::new(file).parent() == Some(Path::new("src")) {
        return LAYERS.len() - 1;
    }
    let layer = LAYERS.iter().position(|layer| layer.iter().any(|place| file.starts_with(place)));
    layer.unwrap_or_else(|| panic!("add the directory of {file} to LAYERS"))
}

/// Returns the shortest chain of imports from a file in one place to a file in another.
fn import_chain(sources: &[Source], from: &str, to: &str) -> Option<String> {
    let is_there = |place| sources.iter().any(|source| source.name.starts_with(place));
    assert!(is_there(from) && is_there(to), "{from} or {to} does not exist");
    let starts = sources.iter().filter(|source| source.name.starts_with(from));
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

#[track_caller]
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

#[test]
fn sans_io_files_use_no_io_or_clock() {
    let sources = sources();
    let mut violations = Vec::new();
    for place in SANS_IO {
        let files: Vec<_> = sources.iter().filter(|file| file.name.starts_with(place)).collect();
        assert!(!files.is_empty(), "{place} does not exist");
        for Source { name, text } in files {
            for (number, line) in (1..).zip(text.lines()) {
                let found = NEEDS_IO.iter().filter(|needle| has_word(code(line), needle));
                violations.extend(found.map(|needle| format!("{name}:{number}: {needle}")));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn client_and_recipes_take_tasks_and_timers_from_the_clients_runtime() {
    let sources = sources();
    for file in HAS_RUNTIME {
        assert!(sources.iter().any(|source| source.name == file), "{file} does not exist");
    }
    let mut violations = Vec::new();
    for source in &sources {
        let name = &source.name[..];
        let is_checked = name.starts_with("src/") || name.starts_with("recipes/src/");
        if !is_checked || HAS_RUNTIME.contains(&name) {
            continue;
        }
        for (number, line) in (1..).zip(source.lines_outside_tests()) {
            let line = code(line).trim();
            let paths =
                line.strip_prefix("use ").map_or_else(|| vec![line.to_owned()], import_paths);
            for path in paths {
                // The clock can be read on any thread.
                let path = path.replace("tokio::time::Instant", "");
                let found = NEEDS_RUNTIME.iter().filter(|needle| has_word(&path, needle));
                violations.extend(found.map(|needle| format!("{name}:{number}: {needle}")));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn no_layer_of_the_client_uses_a_higher_one() {
    let sources = sources();
    for place in LAYERS.concat() {
        let exists = sources.iter().any(|source| source.name.starts_with(place));
        assert!(exists, "{place} does not exist");
    }

    let mut violations = Vec::new();
    for source in sources.iter().filter(|source| source.name.starts_with("src/")) {
        let layer = layer_of(&source.name);
        let mut used = imports(&sources, source);
        used.extend(files_named_by_path(&sources, source));
        for file in used {
            if layer_of(file) > layer {
                violations.push(format!("{} uses {file}, which is in a higher layer", source.name));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn modules_that_must_be_separable_do_not_import_each_other() {
    let sources = sources();
    let mut violations = Vec::new();
    for (one, other) in ONE_WAY {
        let forth = import_chain(&sources, one, other);
        let back = import_chain(&sources, other, one);
        if let (Some(forth), Some(back)) = (forth, back) {
            violations.push(format!("{one} and {other} import each other: {forth}; {back}"));
        }
    }
    assert_none(&violations);
}

/// Returns the types that the `pub use` statements of a file export under their own names.
fn exported_types(text: &str) -> BTreeSet<&str> {
    let statements = text.split("\npub use ").skip(1).filter_map(|rest| rest.split(';').next());
    let statements = statements.filter(|statement| !statement.contains(" as "));
    let words = statements.flat_map(|statement| statement.split(|c: char| !c.is_alphanumeric()));
    words.filter(|word| word.starts_with(char::is_uppercase)).collect()
}

/// Returns the documentation at the beginning of a file.
fn module_page(text: &str) -> String {
    text.lines().take_while(|line| line.starts_with("//!")).collect()
}

#[test]
fn each_type_of_the_recipes_is_in_the_root_and_on_the_page_of_one_module() {
    let sources = sources();
    let text = |file: &str| {
        let source = sources.iter().find(|source| source.name == format!("recipes/src/{file}"));
        &source.expect("the file exists").text
    };
    let root = text("lib.rs");
    let mut without_module = exported_types(root);
    let mut violations = Vec::new();
    for module in root.lines().filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';')) {
        if !module_page(root).contains(&format!("`{module}`")) {
            violations.push(format!("the front page lacks the module {module}"));
        }
        let text = text(&format!("{module}/mod.rs"));
        for name in exported_types(text) {
            if !has_word(&module_page(text), name) {
                violations.push(format!("the page of {module} lacks {name}"));
            }
            if !without_module.remove(name) {
                violations.push(format!("{module}::{name} is not in the root, or in two modules"));
            }
        }
    }
    assert_none(&violations);
    // The errors belong to all topics.
    let errors = ["LockError", "LockErrorKind", "RecipeError", "RecipeErrorKind"];
    assert_eq!(without_module, errors.into(), "only the errors have their page in the root");
}

#[test]
fn public_functions_document_errors_and_cancel_safety() {
    let mut violations = Vec::new();
    let mut functions = 0;
    for source in sources() {
        if !DOCUMENTED.iter().any(|directory| source.name.starts_with(directory)) {
            continue;
        }
        let lines: Vec<&str> = source.lines_outside_tests().into_iter().map(str::trim).collect();
        for (at, line) in lines.iter().enumerate() {
            let is_async = line.starts_with("pub async fn ");
            if !is_async && !line.starts_with("pub fn ") && !line.starts_with("pub const fn ") {
                continue;
            }
            let above = lines[..at].iter().rev().copied();
            let docs: Vec<&str> = above.take_while(|line| line.starts_with(['/', '#'])).collect();
            functions += 1;
            let rest = lines[at..].join(" ");
            let signature = rest.split('{').next().unwrap_or_default();
            let (_, returned) = signature.split_once("->").unwrap_or_default();
            let fails = has_word(returned, "Result") || has_word(returned, "Reply");
            let waits = is_async || has_word(returned, "Future");
            for (is_needed, section) in [(fails, "/// # Errors"), (waits, "/// # Cancel safety")] {
                if is_needed && !docs.contains(&section) {
                    violations.push(format!("{}:{}: no {section}", source.name, at + 1));
                }
            }
        }
    }
    assert!(functions > 0, "no public function was found");
    assert_none(&violations);
}

#[test]
fn nothing_is_deprecated_and_only_the_private_module_is_hidden() {
    let mut violations = Vec::new();
    for Source { name, text } in sources() {
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        for (number, pair) in (1..).zip(lines.windows(2)) {
            // A macro for `__private` can only be exported from the root.
            let is_private = ["pub mod __private", "macro_rules! __"]
                .iter()
                .any(|start| pair[1].starts_with(start));
            if pair[0].starts_with("#[deprecated") || pair[0] == "#[doc(hidden)]" && !is_private {
                violations.push(format!("{name}:{number}: {}", pair[0]));
            }
        }
    }
    assert_none(&violations);
}

/// The tests are built with the `tls` feature. So none of them would notice code that is missing
/// with `tls-installed-provider`.
#[test]
fn only_the_choice_of_the_provider_depends_on_the_feature_tls() {
    let mut violations = Vec::new();
    for source in sources().iter().filter(|source| source.name != "src/io/tls/provider.rs") {
        for line in source.text.lines().filter(|line| !line.contains("tls-installed-provider")) {
            if line.contains(r#"feature = "tls""#) || line.contains(r#"= "tls-system-roots""#) {
                let advice = "use `__tls`, or also name `tls-installed-provider`";
                violations.push(format!("{}: {}: {advice}", source.name, line.trim()));
            }
        }
    }
    assert_none(&violations);
}

/// The `Shared` of the `futures` crate can lose a wake-up between threads.
#[test]
fn recipes_share_futures_only_through_their_wrapper() {
    let mut users = Vec::new();
    for source in sources().iter().filter(|source| source.name.starts_with("recipes/src/")) {
        if source.lines_outside_tests().iter().any(|line| code(line).contains(".shared()")) {
            users.push(source.name.clone());
        }
    }
    assert_eq!(users, ["recipes/src/support/shared_future.rs"]);
}
