//! Converts the links in the pages of the manual for rustdoc. This file belongs to `build.rs`; the
//! library only runs its tests.

use std::io;

/// The anchors that rustdoc uses itself. A heading with such a name gets the suffix `-1`.
const RESERVED_ANCHORS: [&str; 3] = ["help", "search", "settings"];

/// Returns the name of the module below `manual` for a file of the repository, if it has one.
pub(crate) fn module_of(file: &str) -> Option<String> {
    let name = if file == "CHANGELOG.md" { file } else { file.strip_prefix("docs/")? };
    let name = name.strip_suffix(".md").filter(|name| name.starts_with(char::is_alphabetic))?;
    Some(name.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_"))
}

/// Returns the `text` of a page with links that work in rustdoc:
///
/// - A link to a page leads to its module.
/// - A picture is embedded, because rustdoc copies no files.
/// - A link to any other file becomes the name of that file.
///
/// # Errors
/// `read_picture` has failed.
pub(crate) fn for_rustdoc(
    page: &str,
    text: &str,
    read_picture: impl Fn(&str) -> io::Result<Vec<u8>>,
) -> io::Result<String> {
    let mut parts = Vec::new();
    for (index, mut rest) in text.split("```").enumerate() {
        let is_prose = index % 2 == 0;
        let mut converted = String::new();
        while let Some((before, link, behind)) = next_link(rest).filter(|_| is_prose) {
            converted += before;
            converted += &link.convert(page, &read_picture)?;
            rest = behind;
        }
        parts.push(converted + rest);
    }
    Ok(parts.join("```"))
}

/// A link of the form `[label](target)`.
struct Link<'a> {
    label: &'a str,
    target: &'a str,
}

/// Splits a text at its first link.
fn next_link(text: &str) -> Option<(&str, Link<'_>, &str)> {
    let (front, back) = text.split_once("](")?;
    let (target, behind) = back.split_once(')')?;
    // The label may contain brackets, too.
    let mut depth = 1;
    let start = front.rfind(|c| {
        depth += i32::from(c == ']') - i32::from(c == '[');
        depth == 0
    })?;
    Some((&front[..start], Link { label: &front[start + 1..], target }, behind))
}

impl Link<'_> {
    fn convert(
        &self,
        page: &str,
        read_picture: impl Fn(&str) -> io::Result<Vec<u8>>,
    ) -> io::Result<String> {
        let Self { label, target } = self;
        if target.contains("://") {
            return Ok(format!("[{label}]({target})"));
        }
        let (path, anchor) = match target.split_once('#') {
            Some((path, name)) if RESERVED_ANCHORS.contains(&name) => (path, format!("#{name}-1")),
            Some((path, name)) => (path, format!("#{name}")),
            None => (*target, String::new()),
        };
        let file = match path.strip_prefix("../") {
            _ if path.is_empty() => page.to_owned(),
            Some(from_root) => from_root.to_owned(),
            None if page.starts_with("docs/") => format!("docs/{path}"),
            None => path.to_owned(),
        };
        Ok(match module_of(&file) {
            Some(module) => format!("[{label}](crate::manual::{module}{anchor})"),
            None if file == "README.md" => format!("[{label}](crate::manual{anchor})"),
            None if file.ends_with(".png") => {
                let bytes = read_picture(&file)?;
                let escaped: String = bytes.iter().map(|byte| format!("%{byte:02x}")).collect();
                format!("[{label}](data:image/png,{escaped})")
            }
            None if label.contains(&file) => format!("{label} (in the repository)"),
            None => format!("{label} (`{file}` in the repository)"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(page: &str, text: &str) -> String {
        for_rustdoc(page, text, |file| Ok(file.as_bytes()[..2].to_vec())).unwrap()
    }

    #[test]
    fn links_to_pages_lead_to_their_modules() {
        for (page, target, expected) in [
            ("README.md", "docs/busy-locks.md", "crate::manual::busy_locks"),
            ("README.md", "CHANGELOG.md", "crate::manual::changelog"),
            ("docs/tls.md", "first-steps.md#nodes", "crate::manual::first_steps#nodes"),
            ("docs/tls.md", "../README.md#limits", "crate::manual#limits"),
            ("docs/recipes.md", "#settings", "crate::manual::recipes#settings-1"),
            ("docs/tls.md", "https://example.org/a.md#help", "https://example.org/a.md#help"),
        ] {
            let link = |target| format!("[1] and [`#[a]`\nb]({target}), [c]({target}).");
            assert_eq!(converted(page, &link(target)), link(expected));
        }
    }

    #[test]
    fn other_files_are_named_and_pictures_are_embedded() {
        let text = converted("docs/a.md", "[it](../examples/a.rs) ![b](b.png)");
        assert_eq!(text, "it (`examples/a.rs` in the repository) ![b](data:image/png,%64%6f)");
    }

    #[test]
    fn code_blocks_are_unchanged() {
        let text = "```rust\njobs[0](client);\n```\n";
        assert_eq!(converted("docs/a.md", text), text);
    }
}
