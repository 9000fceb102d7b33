//! Checks of the manual: its links, its code, and whether it is complete.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use znode_testing::Config;

/// The pages of the tutorial, in their order.
const TUTORIAL: [&str; 5] = ["first-steps", "locks", "leaders", "testing", "production"];

/// The maximum number of words in the tutorial, outside its code. To stay below it, move text into
/// a topic; `CONTRIBUTING.md` says where a caveat goes.
const TUTORIAL_WORDS_MAX: usize = 4_000;

/// The pages that are in no directory `docs/`.
const OTHER_PAGES: [&str; 10] = [
    "ARCHITECTURE.md",
    "BENCHMARKS.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "README.md",
    "cli/README.md",
    "benchmarks/README.md",
    "recipes/README.md",
    "testing-server/README.md",
    "testing-server/macros/README.md",
];

/// The maximum length of the README in bytes. Further text belongs into the manual.
const README_LEN_MAX: usize = 10_752;

/// A file, with its name from the root of the workspace.
struct Page {
    name: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

fn page(name: &str) -> Page {
    let text = fs::read_to_string(root().join(name));
    let text = text.unwrap_or_else(|error| panic!("{name}: {error}"));
    Page { name: name.to_owned(), text }
}

/// The files of a folder that have this extension.
fn files(folder: &str, extension: &str) -> Vec<Page> {
    let entries = fs::read_dir(root().join(folder)).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|found| found == extension));
    let names = paths.map(|path| path.file_name().unwrap().to_str().unwrap().to_owned());
    let mut names: Vec<String> = names.collect();
    names.sort();
    names.iter().map(|name| page(&format!("{folder}/{name}"))).collect()
}

fn manual() -> Vec<Page> {
    files("docs", "md")
}

/// The pages about the server program, which are packed with `znode-testing`.
fn server_pages() -> Vec<Page> {
    files("testing-server/docs", "md")
}

fn all_pages() -> Vec<Page> {
    manual().into_iter().chain(server_pages()).chain(OTHER_PAGES.map(page)).collect()
}

/// Returns the text without its code blocks.
fn prose(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

/// Returns the language and the code of a page's first block of Rust.
fn first_block(text: &str) -> (&str, &str) {
    let block = text.split("```").skip(1).step_by(2).find(|block| block.starts_with("rust"));
    block.unwrap().split_once('\n').unwrap()
}

/// Returns the anchors of a page's headings, as GitHub makes them.
fn anchors(text: &str) -> BTreeSet<String> {
    let anchor = |heading: &str| -> String {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = title.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.map(|c| if c == ' ' { '-' } else { c }).collect()
    };
    prose(text).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// Returns the cells of each table row in a section, if the row begins with code.
fn rows<'a>(page: &'a Page, section: &str) -> Vec<Vec<&'a str>> {
    let found = page.text.split("\n## ").find(|text| text.lines().next() == Some(section));
    let text = found.unwrap_or_else(|| panic!("{} has no section {section}", page.name));
    let rows = text.lines().filter(|line| line.starts_with("| `"));
    let rows: Vec<Vec<&str>> =
        rows.map(|row| row.split('|').skip(1).map(str::trim).collect()).collect();
    assert!(rows.len() > 5, "{}: the section {section} has only {rows:?}", page.name);
    rows
}

/// Returns the code of all files below a folder. String literals of several lines have one line.
fn code_below(folder: &Path) -> String {
    let mut code = String::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            code += &code_below(&path);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            code.extend(text.split("\\\n").map(str::trim_start));
        }
    }
    code
}

/// Returns the code of a file in this directory, between its heading and its tests.
fn code_under_test(test: &str) -> String {
    let text = page(&format!("tests/readme/{test}.rs")).text;
    let (_heading, rest) = text.split_once("\n\n").unwrap();
    let (code, _tests) = rest.split_once("\nmod tests").unwrap();
    code.to_owned()
}

/// Returns the text of a source file's `///` comments.
fn doc_comments(code: &str) -> String {
    let lines = code.split_inclusive('\n').filter_map(|line| line.trim_start().strip_prefix("///"));
    lines.map(|line| line.strip_prefix(' ').unwrap_or(line)).collect()
}

#[test]
fn links_point_at_existing_files_and_headings() {
    for Page { name, text } in all_pages() {
        let file = root().join(&name);
        let prose = prose(&text);
        let targets = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|target| !target.contains("://")) {
            let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
            let linked =
                if path.is_empty() { file.clone() } else { file.parent().unwrap().join(path) };
            assert!(linked.exists(), "{name} links to {target}");
            if !anchor.is_empty() {
                let anchors = anchors(&fs::read_to_string(&linked).unwrap());
                assert!(anchors.contains(anchor), "{name} links to {target}: {anchors:?}");
            }
        }
    }
}

/// The manual has no hidden lines of code. So each block must be contained in a test as it is
/// shown.
#[test]
fn rust_code_of_every_page_is_tested() {
    let included = page("tests/lib.rs").text + &page("gssapi/src/lib.rs").text;
    let mut tests = files("tests/readme", "rs");
    tests.extend(files("tests/readme/daily_life/snippets", "rs"));
    tests.extend(files("examples/fencing/src", "rs"));
    for Page { name, text } in all_pages() {
        let is_included = included.contains(&format!("/{name}\")]"));
        let blocks = text.split("```rust").skip(1).filter_map(|rest| rest.split_once('\n'));
        for block in blocks.filter_map(|(_, rest)| rest.split("```").next()) {
            // rustdoc does not compile the functions that are tests.
            if is_included && !block.contains("test]") {
                continue;
            }
            let block = block.replace(r#""127.0.0.1:2181""#, "ADDRESS.wait()");
            let is_tested = tests.iter().any(|test| test.text.contains(&block));
            assert!(is_tested, "{name} has code that no test contains:\n{block}");
        }
    }
}

#[test]
fn tutorial_is_short() {
    let texts = TUTORIAL.map(|name| prose(&page(&format!("docs/{name}.md")).text));
    let words = texts.iter().flat_map(|text| text.split_whitespace());
    let count = words.filter(|word| word.contains(char::is_alphanumeric)).count();
    assert!(count <= TUTORIAL_WORDS_MAX, "the tutorial has {count} words");
}

/// rustdoc runs a block with `main`, unless it has `no_run`. It never runs a test.
#[test]
fn each_page_of_the_tutorial_begins_with_a_program_that_runs() {
    let tests = files("tests/readme", "rs");
    for name in TUTORIAL {
        let text = page(&format!("docs/{name}.md")).text;
        let (language, block) = first_block(&text);
        let is_run = language == "rust" && block.contains("async fn main()");
        assert!(is_run || tests.iter().any(|test| test.text.contains(block)), "{name}:\n{block}");
    }
}

#[test]
fn each_page_of_the_tutorial_leads_to_the_next() {
    for pair in TUTORIAL.windows(2) {
        let text = page(&format!("docs/{}.md", pair[0])).text;
        assert!(text.trim_end().ends_with(&format!("({}.md).", pair[1])), "{pair:?}");
    }
}

/// Later pages repeat the functions of earlier ones, so that their programs run alone.
#[test]
fn copies_of_the_functions_of_the_tutorial_are_equal() {
    for (name, function, copies) in [
        ("locks", "deposit", &["docs/testing.md", "docs/production.md"][..]),
        ("locks", "run_tax_batch", &["tests/readme/lock_under_faults.rs"]),
        ("leaders", "run_reports", &["docs/production.md", "tests/readme/reports.rs"]),
        ("leaders", "lead", &["docs/production.md", "tests/readme/reports.rs"]),
        ("leaders", "write_report", &["docs/production.md", "tests/readme/reports.rs"]),
    ] {
        let text = page(&format!("docs/{name}.md")).text;
        let start = text.find(&format!("\nasync fn {function}(")).unwrap();
        let code = text[start..].split_inclusive("\n}\n").next().unwrap();
        for copy in copies {
            assert!(page(copy).text.contains(code), "{copy} lacks:{code}");
        }
    }
}

#[test]
fn explored_fence_is_that_of_the_tutorial() {
    let text = page("docs/locks.md").text;
    let block = text.split("```").find(|block| block.contains("pub const CLAIM")).unwrap();
    let code = block.strip_prefix("rust\n").unwrap();
    assert!(page("examples/fencing/src/account.rs").text.ends_with(code), "{code}");
}

/// rustdoc only compiles these blocks. Their copies run under faults.
#[test]
fn functions_under_faults_are_those_of_the_pages() {
    for (topic, test) in [
        ("transactions", "retried_deposit"),
        ("queues", "ordered_worker"),
        ("recipes", "candidate"),
        ("recipes", "barriers"),
    ] {
        let code = code_under_test(test);
        assert!(page(&format!("docs/{topic}.md")).text.contains(&code), "{topic} lacks:\n{code}");
    }
}

/// rustdoc only compiles these examples, too.
#[test]
fn examples_under_faults_are_those_of_the_recipes() {
    for (source, test) in [
        ("guard/sequencer", "sequencer_receiver"),
        ("leader/cold_standby", "finished_job"),
        ("leader/events", "latch_events"),
        ("partition/partitioner", "failing_parts"),
        ("transaction/commit", "recovered_orders"),
    ] {
        let documentation = doc_comments(&page(&format!("recipes/src/{source}.rs")).text);
        let block = format!("```\n{}```", code_under_test(test));
        assert!(documentation.contains(&block), "{source}.rs lacks:\n{block}");
    }
}

#[test]
fn snippets_of_daily_life_are_those_of_the_manual() {
    let manual = manual();
    for Page { name, text } in files("tests/readme/daily_life/snippets", "rs") {
        let block = format!("```rust\n{text}```");
        let is_printed = manual.iter().any(|page| page.text.contains(&block));
        assert!(is_printed, "{name} is no block of the manual; copy the changed block there");
    }
}

#[test]
fn readme_is_short_and_links_to_every_page() {
    let readme = page("README.md").text;
    assert!(readme.len() <= README_LEN_MAX, "README.md has {} bytes", readme.len());
    for Page { name, .. } in manual() {
        assert!(readme.contains(&format!("({name})")), "README.md has no link to {name}");
    }
}

/// The README is packed with the client, which lacks these pages. So it cannot link to them itself.
#[test]
fn readme_leads_to_every_page_of_the_server() {
    assert!(page("README.md").text.contains("(docs/test-servers.md#the-server-as-a-program)"));
    let list = page("docs/test-servers.md").text;
    for Page { name, .. } in server_pages() {
        assert!(list.contains(&format!("(../{name})")), "test-servers.md has no link to {name}");
    }
}

/// `.ci/run` calls the README's first test command. A quicker one in its place would leave most tests
/// out, and the step would still pass.
#[test]
fn first_test_command_of_the_readme_runs_the_whole_suite() {
    let readme = page("README.md").text;
    let line = readme.lines().find(|line| line.starts_with("$ cargo test")).unwrap();
    let command = line.split_once('#').map_or(line, |(command, _comment)| command);
    assert_eq!(command.trim_end(), "$ cargo test");
}

/// Returns each type of a source file that has an alias in rustdoc, with that attribute.
fn aliased_types(code: &str) -> impl Iterator<Item = (&str, &str)> {
    code.split("\n#[doc(alias").skip(1).filter_map(|rest| {
        let (aliases, item) = rest.split_once("\npub struct ")?;
        Some((item.split(|c: char| !c.is_alphanumeric()).next()?, aliases))
    })
}

/// A search for another library's lock must not find one that does not exclude it.
#[test]
fn aliases_of_locks_and_elections_agree_with_the_guides() {
    let guides = ["docs/from-curator.md", "docs/from-kazoo.md"].map(page);
    let guide_rows: Vec<_> = guides.iter().flat_map(|guide| rows(guide, "Recipes")).collect();
    let mut compared = 0;
    for file in ["lock", "leader"].iter().flat_map(|it| files(&format!("recipes/src/{it}"), "rs")) {
        for (ours, aliases) in aliased_types(&file.text) {
            for alias in aliases.split('"').skip(1).step_by(2) {
                // A row begins with a recipe, and can go on with its methods and listeners.
                let is_recipe = |row: &&Vec<&str>| row[0].starts_with(&format!("`{alias}`"));
                for row in guide_rows.iter().filter(is_recipe) {
                    assert!(row[1].contains(&format!("`{ours}`")), "{alias} finds {ours}: {row:?}");
                    compared += 1;
                }
            }
        }
    }
    assert!(compared >= 5, "only {compared} aliases are in the guides");
}

/// In keys that contain a number, the page shows `N`. The keys `ssl.quorum.…` need no explanation
/// of their own: they are the keys for clients with another prefix.
#[test]
fn the_manual_explains_every_setting_of_a_zoo_cfg() {
    let shown = page("testing-server/docs/zoo-cfg.md").text;
    let keys = page("testing-server/src/config/keys.txt").text;
    let keys = keys.lines().filter(|line| !line.starts_with('#'));
    for key in keys.filter_map(|line| line.split(' ').next()) {
        let numbered = key.strip_suffix(".1").map(|family| format!("{family}.N"));
        let names = [numbered.unwrap_or_else(|| key.to_owned()), key.replace("ssl.quorum", "ssl")];
        let is_shown = names.iter().any(|name| shown.contains(&format!("`{name}`")));
        assert!(is_shown, "testing-server/docs/zoo-cfg.md does not explain {key}");
    }
}

/// The table lists values of `zoo.cfg` that the server refuses.
#[test]
fn table_of_refused_values_in_the_manual_is_correct() {
    for row in rows(&page("testing-server/docs/zoo-cfg.md"), "Refused values") {
        let allowed = row[1].trim_matches('`');
        for key in row[0].split('`').skip(1).step_by(2) {
            let parse = |value: &str| {
                let text = format!("dataDir=/data\nclientPort=2181\n{key}={value}\n");
                Config::parse("zoo.cfg", &text)
            };
            assert!(parse("true").is_err(), "{key}=true is accepted");
            if allowed != "none" {
                let accepted = parse(allowed);
                assert!(accepted.is_ok(), "{key}={allowed}: {accepted:?}");
            }
        }
    }
}

/// Operators search the manual for the messages in their logs.
#[test]
fn log_messages_in_the_manual_are_those_of_the_code() {
    for (name, section, folders) in [
        ("testing-server/docs/znode-server.md", "Log messages", &["testing-server/src"][..]),
        ("docs/logs.md", "Messages of a program", &["src", "recipes/src"]),
        ("docs/logs.md", "A recovery", &["src", "recipes/src"]),
    ] {
        let code: String = folders.iter().map(|folder| code_below(&root().join(folder))).collect();
        for row in rows(&page(name), section) {
            let message = row[0].trim_matches('`');
            assert!(code.contains(message), "{name}: {folders:?} do not log {message:?}");
        }
    }
}

#[test]
fn client_links_as_few_crates_as_the_readme_says() {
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
    assert!(page("README.md").text.contains("fewer than thirty crates"));
    assert!(crates.len() < 30, "{}: {crates:?}", crates.len());
}
