//! Reads settings from environment variables, and recognises mistyped names.

use std::ffi::OsStr;

use super::values::{ConfigValues, SETTINGS, shown_key, variable_of, without_file_marks};

/// The variable that names the file of ensembles for the command `znode`. It is not a setting.
const CONFIG: &str = "ZNODE_CONFIG";

/// All variables that start like this belong to the client. Others may belong to the user.
const RESERVED: [&str; 3] = ["ZNODE_AUTH", "ZNODE_SASL", "ZNODE_TLS"];

impl ConfigValues {
    /// Reads the settings among these variables.
    ///
    /// # Errors
    /// What is wrong with a name or a value.
    pub fn from_vars(
        variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>,
    ) -> Result<Self, String> {
        let names = SETTINGS.iter().map(|(setting, _)| variable_of(setting));
        let known: Vec<String> = names.chain([CONFIG.to_owned()]).collect();
        let mut values = Self::of_variables();
        for (name, value) in variables {
            let text = value.as_ref().to_str().map(without_file_marks);
            if text == Some("") {
                continue;
            }
            let mut name = name.as_ref().to_string_lossy().into_owned();
            // Windows ignores the case of names.
            if cfg!(windows) {
                name.make_ascii_uppercase();
            }
            let Some(index) = known.iter().position(|known| *known == name) else {
                if is_mistyped(&name, &known) {
                    let name = shown_key(&name);
                    let known = known.join(", ");
                    return Err(format!(
                        "the environment variable {name} is unknown; known: {known}"
                    ));
                }
                continue;
            };
            let Some(setting) = SETTINGS.get(index) else { continue };
            let not_text = || format!("the environment variable {name} is not valid UTF-8");
            values.set(*setting, &[text.ok_or_else(not_text)?])?;
        }
        Ok(values)
    }
}

fn is_mistyped(name: &str, known: &[String]) -> bool {
    let capitals = name.to_uppercase();
    let is_similar = |known: &String| is_within_one_edit(capitals.as_bytes(), known.as_bytes());
    // AUTO is near AUTH, but a word of its own.
    name.starts_with("ZNODE_")
        && capitals != "ZNODE_AUTO"
        && (RESERVED.iter().any(|start| capitals.starts_with(start))
            || known.iter().any(is_similar))
}

/// Returns whether two names differ by at most one wrong, missing, extra or swapped letter.
fn is_within_one_edit(one: &[u8], other: &[u8]) -> bool {
    let common = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    match (&one[common..], &other[common..]) {
        ([a, b, one @ ..], [c, d, other @ ..]) if (a, b) == (d, c) && one == other => true,
        (one @ [_, one_rest @ ..], other @ [_, other_rest @ ..]) => {
            one_rest == other_rest || one_rest == other || one == other_rest
        }
        (one, other) => one.len() + other.len() <= 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_edit_is_a_wrong_missing_extra_or_swapped_letter() {
        let is_near = |name: &str| is_within_one_edit(name.as_bytes(), b"AUTH");
        for name in ["AUTH", "AUTO", "XUTH", "UTH", "AUT", "ATH", "AUTHS", "AAUTH", "ATUH", "AUHT"]
        {
            assert!(is_near(name), "{name}");
        }
        for name in ["", "AU", "AUTHOR", "UAHT", "ATU", "PATH"] {
            assert!(!is_near(name), "{name}");
        }
    }
}
