//! Parses the file `ensembles.toml`, and says what is wrong with it.

use toml::{Table, Value};
use znode::__private::config_values::{ConfigValues, Kind, SETTINGS, shown_key};

/// Reads the section of one ensemble from the text of the file `ensembles.toml`.
///
/// # Errors
/// Returns what is wrong. The error does not contain values from the file, because they may be
/// secret.
pub(super) fn section(text: &str, name: &str) -> Result<ConfigValues, String> {
    let file: Table = toml::from_str(text).map_err(|error| describe(text, &error))?;
    let Some(Value::Table(section)) = file.get(name) else {
        return Err(missing_section(&file, name));
    };

    if let Some((key, _)) = file.iter().find(|(_, value)| !value.is_table()) {
        let key = shown_key(key);
        return Err(format!(
            "{key} is above the first section, where it has no effect; move it below [{name}]"
        ));
    }
    if let Some((key, _)) = section.iter().find(|(_, value)| value.is_table()) {
        return Err(dotted(&format!("{name}.{}", shown_key(key))));
    }
    // `toml` would pass a date on as a text, in a form that may differ from the written one.
    if let Some((key, _)) = section.iter().find(|(_, value)| value.is_datetime()) {
        return Err(format!("[{name}] {}: expected a text in quotes", shown_key(key)));
    }

    section.clone().try_into().map_err(|error| format!("[{name}] {}", error.message()))
}

/// Returns the message for a file that has no section with this name.
fn missing_section(file: &Table, name: &str) -> String {
    // TOML reads `[a.b]` as the table `b` within the table `a`.
    let nested = name.split_once('.').and_then(|(first, rest)| {
        rest.split('.').try_fold(file.get(first)?, |table, part| table.get(part))
    });
    if nested.is_some_and(Value::is_table) {
        return dotted(name);
    }

    let sections = file.iter().filter(|(_, value)| value.is_table());
    let sections: Vec<&str> = sections.map(|(section, _)| section.as_str()).collect();
    if sections.is_empty() {
        format!("no section [{name}]; write the line [{name}] above the settings")
    } else {
        format!("no section [{name}]; existing sections: {}", sections.join(", "))
    }
}

/// Returns the number of the line that contains a position.
fn line_at(text: &[u8], position: usize) -> usize {
    text.iter().take(position).filter(|byte| **byte == b'\n').count() + 1
}

/// Returns what is wrong with a file that is not TOML.
fn describe(text: &str, error: &toml::de::Error) -> String {
    let number = line_at(text.as_bytes(), error.span().map_or(0, |span| span.start));
    let setting = text.lines().nth(number - 1).and_then(|line| line.split_once('='));
    let known = setting.and_then(|(key, value)| {
        let (key, kind) = SETTINGS.iter().find(|(known, _)| *known == key.trim())?;
        Some((key, kind, value.trim()))
    });
    match known {
        Some((key, kind, value))
            if !matches!(kind, Kind::Flag | Kind::Bytes)
                && !value.starts_with(['"', '\'', '[']) =>
        {
            format!("line {number}: the value of {key} needs quotes, as in {key} = \"text\"")
        }
        Some((key, _, value)) if value.contains('\\') => format!(
            "line {number}: {}; a value with backslashes needs single quotes, as in {key} = 'text'",
            error.message()
        ),
        _ => format!("line {number}: {}", error.message()),
    }
}

/// Returns the advice for a section such as `[prod.eu]`, which TOML reads as a part of `[prod]`.
fn dotted(name: &str) -> String {
    format!("a section name needs quotes if it contains a dot: write [\"{name}\"]")
}
