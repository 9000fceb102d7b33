//! Applies the lines of a `zoo.cfg`, one after the other.

use std::collections::BTreeMap;

use super::keys::{self, Key};
use super::member_lines::MemberLines;
use super::notes::Note;
use super::values::Reading;
use super::{ConfigError, RawSettings, is_secret, known, misreadings, protection, shown_value};
use crate::ensemble::quorum::member::Member;
use crate::properties::{self, Property};

/// What happens to a key that Apache's server does not read either.
const IGNORED_TOO: &str = "this setting is ignored, as in Apache ZooKeeper";

impl RawSettings {
    /// Applies the text of a file, and returns notes about lines that may surprise.
    ///
    /// # Errors
    /// A value is invalid.
    pub(super) fn take(&mut self, name: &str, text: &str) -> Result<Vec<Note>, ConfigError> {
        self.spec.rules.initial_config = properties::masked(text, is_secret);
        let mut notes = std::mem::take(&mut self.notes);
        let mut members = MemberLines::default();
        let properties =
            properties::parse(text).map_err(|error| ConfigError(error.in_file(name)))?;
        let last_lines = last_lines(&properties);

        for property in &properties {
            let key = key_of(property);
            let value = property.value.trim();
            let place = format!("{name}:{}: {key}", property.line);
            let hint = misreadings::hint(value);
            let shown = shown_value(key, value);
            let invalid =
                |allowed: String| ConfigError(format!("{place}={shown}: {allowed}{hint}"));

            let found = keys::find(key);
            if matches!(found, Some(Key::Membership)) {
                let taken = members.take(&mut self.ensemble.config, property.line, key, value);
                taken.map_err(|what| ConfigError(format!("{name}:{what}")))?;
                continue;
            }
            let is_member = value.parse::<Member>().is_ok();
            if is_member && matches!(found, None | Some(Key::Unread(_))) {
                let why = "no such key, but the value names a server: the key must be server.N";
                return Err(invalid(why.to_owned()));
            }

            if let Some(&last) = last_lines.get(key)
                && last != property.line
            {
                let why = format!("line {last} sets this key again, so this line has no effect");
                notes.push(Note::remark(why).at(&place));
                continue;
            }

            self.note_system_property(key, value);
            self.operators.note_key(key);
            notes.extend(self.set(&place, found, key, value).map_err(invalid)?);
        }

        let checked = members.check(&self.ensemble.config);
        checked.map_err(|what| ConfigError(format!("{name}:{what}")))?;
        Ok(notes)
    }

    /// Applies one key and its value. Returns a note if the line has no effect, or if its effect
    /// may surprise.
    ///
    /// # Errors
    /// A description of the allowed values.
    pub(super) fn set(
        &mut self,
        place: &str,
        found: Option<Key>,
        key: &str,
        value: &str,
    ) -> Result<Option<Note>, String> {
        let note = match found {
            Some(Key::Used(kind, set)) => {
                let Reading { value: read, note } = kind.read(value, self.look_up)?;
                if let Some(read) = read {
                    set(self, read);
                }
                return Ok(note.map(|note| note.at(&format!("{place}={value}"))));
            }
            Some(Key::Reported(kind, set, behaviour)) => {
                if let Some(read) = kind.read(value, self.look_up)?.value {
                    set(self, read);
                }
                behaviour.note(value)
            }
            Some(Key::WithoutEffect(kind)) => {
                kind.read(value, self.look_up)?;
                let has_choice = !kind.is_fixed();
                has_choice.then(|| Note::remark("has no effect on this server"))
            }
            Some(Key::FixedBehaviour(behaviour)) => behaviour.note(value),
            Some(Key::Restricted(protection)) => {
                protection.check(value)?;
                protection.note()
            }
            Some(Key::Membership) => None,
            Some(Key::Unsupported(why)) => {
                let why = format!("not supported by this server: {why}");
                Some(Note::misleading(why, "this setting is ignored"))
            }
            Some(Key::JavaOnly) => {
                Some(Note::remark("concerns a Java virtual machine only; ignored"))
            }
            Some(Key::Unread(why)) => Some(Note::misleading(why, IGNORED_TOO)),
            Some(Key::Misnamed(read)) => {
                let why = format!("no such key; the right name is {read}");
                Some(Note::misleading(why, IGNORED_TOO))
            }
            None => Some(Note::misleading(no_such_key(key), "this line is ignored")),
        };
        Ok(note.map(|note| note.at(place)))
    }
}

/// Returns the key of a property. If the key protects something, the prefix `zookeeper.` is
/// removed.
fn key_of(property: &Property) -> &str {
    protection::without_prefix(property.key.trim())
}

/// Returns the last line of each key, which sets its value. Apache's servers ignore lines with the
/// prefix `zookeeper.`, so such a line never overrides a line without the prefix.
pub(super) fn last_lines(properties: &[Property]) -> BTreeMap<&str, usize> {
    let has_prefix = |property: &&Property| key_of(property) != property.key.trim();
    let with_prefix = properties.iter().filter(has_prefix);
    let others = properties.iter().filter(|property| !has_prefix(property));
    with_prefix.chain(others).map(|property| (key_of(property), property.line)).collect()
}

fn no_such_key(key: &str) -> String {
    match known::resembling(key) {
        Some(right) => format!("no such key; the right spelling is {right}"),
        None => "no such key".to_owned(),
    }
}
