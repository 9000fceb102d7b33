//! Keeps the keys of stored JSON that a type does not know, when a value of that type is changed.
//! This file is sans-IO.
//!
//! It compares three texts: the *stored* one, and the value's encodings *before* and *after* the
//! change. A stored key that is missing before the change is unknown, or an alias, or a field that
//! the type omits. Decoding with another value for that key shows which. serde's own reports of
//! ignored keys would miss those in flattened fields and in tagged enums.
//!
//! JSON does not show which value is which. An object counts as the same one if it has the same place,
//! unless the change looks as if it had moved the object, or had given it another variant.
//!
//! The result is made by editing the text, so numbers keep their precision, and keys their order.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::value::RawValue;
use serde_json::{Error, Value};

/// A value that a known field refuses, or else writes again.
const PROBE: &str = r#"[["znode-probe"]]"#;

/// The most text that the probes of one update decode, in bytes. Each probe decodes the whole node.
const PROBED_LEN_MAX: usize = 256 << 20;

type Object<'a> = BTreeMap<String, &'a RawValue>;

/// The state of the comparison of the three texts.
struct Merge<'a> {
    stored: &'a str,
    after: &'a str,
    /// Decodes a text, and encodes its value again.
    recode: fn(&str) -> Result<String, Error>,
    /// The keys that a probe has found to be unknown: the name, whether the value is null, and the
    /// known keys beside it, which stand for its type.
    unknown_kinds: BTreeSet<(String, bool, Vec<String>)>,
    /// The bytes that probes have decoded.
    probed_len: usize,
    arrivals: Arrivals<'a>,
    /// The parts of `after` that are replaced, and their new text.
    edits: Vec<(Range<usize>, String)>,
}

/// The objects that the change has put into their places.
#[derive(Default)]
struct Arrivals<'a> {
    texts: BTreeSet<&'a str>,
    /// Whether one of these places had no object before.
    has_new_place: bool,
}

/// Returns `after` with the keys of `stored` that `T` does not know.
///
/// # Errors
/// Returns an error if the place of such a key is no longer certain.
pub(super) fn keep_unknown_keys<T: Serialize + DeserializeOwned>(
    stored: &[u8],
    before: &[u8],
    after: Vec<u8>,
) -> Result<Vec<u8>, Error> {
    if stored == before {
        return Ok(after);
    }

    let parse = serde_json::from_slice::<&RawValue>;
    let (stored, before, after) = (parse(stored)?, parse(before)?, parse(&after)?);
    let mut arrivals = Arrivals::default();
    arrivals.collect(Some(before), after);
    let mut merge = Merge {
        stored: stored.get(),
        after: after.get(),
        recode: |text| serde_json::to_string(&serde_json::from_str::<T>(text)?),
        unknown_kinds: BTreeSet::new(),
        probed_len: 0,
        arrivals,
        edits: Vec::new(),
    };
    if let Some(unknown) = merge.value(stored, Some(before), Some(after))?
        && merge.arrivals.may_have_moved(before, Some(after))
    {
        return Err(uncertain(&unknown));
    }
    merge.finish().map(String::into_bytes)
}

impl Merge<'_> {
    /// Carries the unknown keys in `stored` over to `after`, if that is of the same kind. Returns one
    /// of these keys.
    fn value(
        &mut self,
        stored: &RawValue,
        before: Option<&RawValue>,
        after: Option<&RawValue>,
    ) -> Result<Option<String>, Error> {
        if before.is_some_and(|before| before.get() == stored.get()) {
            return Ok(None);
        }

        let found = if let Some(stored) = object(stored) {
            self.object(&stored, &before.and_then(object).unwrap_or_default(), after)?
        } else if let Some(elements) = array(stored)
            && !before.is_some_and(|before| is_same_in_any_order(before.get(), stored.get()))
        {
            self.array(&elements, &before.and_then(array).unwrap_or_default(), after)?
        } else {
            None
        };

        // A type can read an object, and write it as an array or a string.
        let is_reshaped = |before: &RawValue| before.get().get(..1) != stored.get().get(..1);
        match found {
            Some(unknown) if after.and(before).is_some_and(is_reshaped) => Err(uncertain(&unknown)),
            found => Ok(found),
        }
    }

    fn object(
        &mut self,
        stored: &Object<'_>,
        before: &Object<'_>,
        after_text: Option<&RawValue>,
    ) -> Result<Option<String>, Error> {
        let after = after_text.and_then(object);

        let mut found = None;
        let mut kept = Vec::new();
        for (key, &value) in stored {
            let old = before.get(key).copied();
            let new = after.as_ref().and_then(|after| after.get(key)).copied();
            let is_unknown = old.is_none() && self.is_unknown(key, value, before)?;
            let unknown = match old {
                None if is_unknown => Some(key.clone()),
                None if is_renamed(value, stored, before) => None,
                _ => self.value(value, old, new)?,
            };
            let Some(unknown) = unknown else { continue };

            if let Some(after) = &after {
                let is_uncertain = match old {
                    Some(old) => self.arrivals.may_have_moved(old, new),
                    None if is_unknown => is_other_variant(before, after),
                    // The value of an alias is now at another key.
                    None => true,
                };
                if is_uncertain {
                    return Err(uncertain(&unknown));
                }
                if is_unknown && new.is_none() {
                    kept.push(format!("{}:{value}", serde_json::to_string(key)?));
                }
            }
            found = Some(unknown);
        }

        if let (Some(text), Some(after), false) = (after_text, after, kept.is_empty()) {
            let brace = range_of(text, self.after).end - 1;
            let comma = if after.is_empty() { "" } else { "," };
            self.edits.push((brace..brace, format!("{comma}{}", kept.join(","))));
        }
        Ok(found)
    }

    /// A set may write its elements in another order than the stored one. So the stored elements
    /// stay only all together.
    fn array(
        &mut self,
        stored: &[&RawValue],
        before: &[&RawValue],
        after: Option<&RawValue>,
    ) -> Result<Option<String>, Error> {
        let mut found = None;
        for (element, before) in stored.iter().zip(counterparts(stored, before)) {
            found = self.value(element, before, None)?;
            if found.is_some() {
                break;
            }
        }

        let after = after.and_then(array).unwrap_or_default();
        let (Some(unknown), Some(first)) = (&found, after.first()) else { return Ok(found) };
        let is_appended = stored.len() == before.len()
            && before.len() <= after.len()
            && before.iter().zip(&after).all(|(old, new)| old.get() == new.get());
        if !is_appended {
            return Err(uncertain(unknown));
        }

        let last = after[before.len() - 1];
        let range = range_of(first, self.after).start..range_of(last, self.after).end;
        let elements: Vec<_> = stored.iter().map(|element| element.get()).collect();
        self.edits.push((range, elements.join(",")));
        Ok(found)
    }

    /// Returns whether decoding ignores the stored `value` of a key, which the type has not written
    /// beside the `known` ones.
    ///
    /// Two types can write the same fields. So each key gets a probe of its own before it counts as
    /// known, which erases it. If a key is wrongly kept and changes the value, `finish` notices.
    fn is_unknown(
        &mut self,
        key: &str,
        value: &RawValue,
        known: &Object<'_>,
    ) -> Result<bool, Error> {
        let kind = (key.to_owned(), value.get() == "null", known.keys().cloned().collect());
        if self.unknown_kinds.contains(&kind) {
            return Ok(true);
        }

        self.probed_len += self.stored.len();
        if self.probed_len > PROBED_LEN_MAX {
            return Err(Error::custom(format!(
                "the node has more than {} keys that the type does not write, which is the limit \
                 for its size; replace its data with set_data, or update it as a serde_json::Value",
                PROBED_LEN_MAX / self.stored.len()
            )));
        }

        let mut probed = self.stored.to_owned();
        probed.replace_range(range_of(value, self.stored), PROBE);
        let is_unknown = (self.recode)(&probed).is_ok_and(|text| !text.contains(PROBE));
        if is_unknown {
            self.unknown_kinds.insert(kind);
        }
        Ok(is_unknown)
    }

    fn finish(mut self) -> Result<String, Error> {
        self.edits.sort_by_key(|(range, _)| range.start);
        let mut merged = String::new();
        let mut copied = 0;
        for (range, text) in &self.edits {
            merged.extend([&self.after[copied..range.start], text]);
            copied = range.end;
        }
        merged.push_str(&self.after[copied..]);

        // The changed value may know a kept key. If neither text decodes, that is not due to the key.
        let recoded = |text| (self.recode)(text).unwrap_or_default();
        if !self.edits.is_empty() && !is_same_in_any_order(&recoded(&merged), &recoded(self.after))
        {
            return Err(Error::custom(
                "the node has a key that the type does not know, and that would change the new \
                 value; erase the key with set_data",
            ));
        }
        Ok(merged)
    }
}

impl<'a> Arrivals<'a> {
    fn collect(&mut self, before: Option<&RawValue>, after: &'a RawValue) {
        if before.is_some_and(|before| before.get() == after.get()) {
            return;
        }

        if let Some(entries) = object(after) {
            let before = before.and_then(object);
            self.texts.insert(after.get());
            self.has_new_place |= before.is_none();
            for (key, value) in entries {
                self.collect(before.as_ref().and_then(|before| before.get(&key).copied()), value);
            }
        } else if let Some(elements) = array(after) {
            let before = before.and_then(array).unwrap_or_default();
            for (index, element) in elements.into_iter().enumerate() {
                self.collect(before.get(index).copied(), element);
            }
        }
    }

    /// Returns whether a value may now be at another place, where its own has the value `after`.
    fn may_have_moved(&self, before: &RawValue, after: Option<&RawValue>) -> bool {
        let after = after.map_or("", RawValue::get);
        let is_removed = !after.starts_with(['{', '[']) || after == "[]";
        before.get() != after
            && (self.texts.contains(before.get()) || (is_removed && self.has_new_place))
    }
}

/// Returns whether the type has written the text of an alias unchanged under another key. No key below
/// that alias then needs a probe.
fn is_renamed(value: &RawValue, stored: &Object<'_>, before: &Object<'_>) -> bool {
    let copies_only_in = |one: &Object<'_>, other: &Object<'_>| {
        let copies = one.iter().filter(|(_, copy)| copy.get() == value.get());
        copies.filter(|(key, _)| !other.contains_key(*key)).count()
    };
    copies_only_in(before, stored) >= copies_only_in(stored, before)
}

/// Returns, for each stored element, the element of `before` to compare it with.
///
/// A set writes its elements in another order, so the same index may have another variant of an enum.
/// An element with the same first field is preferred: that field is an enum's tag, and often names a
/// struct.
fn counterparts<'a>(
    stored: &[&RawValue],
    before: &[&'a RawValue],
) -> impl Iterator<Item = Option<&'a RawValue>> {
    let first_field = |element| first_entry(&object(element)?);
    let by_first_field: BTreeMap<_, _> =
        before.iter().filter_map(|&element| Some((first_field(element)?, element))).collect();

    stored.iter().enumerate().map(move |(index, element)| {
        let fields = object(element).unwrap_or_default();
        let mut fields = fields.iter().map(|(key, value)| (key.clone(), value.get()));
        let at_index = before.get(index).copied();
        match at_index.and_then(first_field) {
            Some(first) if fields.clone().any(|field| field == first) => at_index,
            _ => fields.find_map(|field| by_first_field.get(&field).copied()).or(at_index),
        }
    })
}

/// Returns whether an object has other fields, and has changed what may be the tag of an enum: its
/// first entry.
fn is_other_variant(before: &Object<'_>, after: &Object<'_>) -> bool {
    let Some((key, old)) = first_entry(before) else { return false };
    match after.get(&key) {
        Some(new) => old.starts_with('"') && old != new.get() && !before.keys().eq(after.keys()),
        None => after.keys().any(|key| !before.contains_key(key)),
    }
}

fn first_entry<'a>(object: &Object<'a>) -> Option<(String, &'a str)> {
    let (key, value) = object.iter().min_by_key(|(_, value)| value.get().as_ptr())?;
    Some((key.clone(), value.get()))
}

/// Compares two JSON texts. A set or a map can have another order each time that it is written.
fn is_same_in_any_order(a: &str, b: &str) -> bool {
    let sorted = |text| {
        let mut value: Value = serde_json::from_str(text).ok()?;
        value.sort_all_objects();
        sort_arrays(&mut value);
        Some(value)
    };
    a == b || sorted(a).is_some_and(|a| Some(a) == sorted(b))
}

fn sort_arrays(value: &mut Value) {
    match value {
        Value::Object(entries) => entries.values_mut().for_each(sort_arrays),
        Value::Array(elements) => {
            elements.iter_mut().for_each(sort_arrays);
            elements.sort_by_cached_key(Value::to_string);
        }
        _ => {}
    }
}

fn object(value: &RawValue) -> Option<Object<'_>> {
    value.get().starts_with('{').then(|| serde_json::from_str(value.get()).ok())?
}

fn array(value: &RawValue) -> Option<Vec<&RawValue>> {
    value.get().starts_with('[').then(|| serde_json::from_str(value.get()).ok())?
}

/// Returns the place of a value in the text from which it was parsed.
fn range_of(value: &RawValue, text: &str) -> Range<usize> {
    let start = value.get().as_ptr().addr() - text.as_ptr().addr();
    start..start + value.get().len()
}

fn uncertain(key: &str) -> Error {
    Error::custom(format!(
        "the node has the key {key:?}, which the type does not know, and the change leaves no \
         certain place for it; make the change with a type that has this key, or erase the key \
         with set_data"
    ))
}
