//! Java system properties that affect a server: `-Dname=value`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::{env, fmt};

use super::{ConfigError, RawSettings, keys, known, shown_value};
use crate::InstanceSpec;

/// The names and values of system properties. `Debug` prints only the names, since the values may
/// contain passwords.
#[derive(Clone, Default)]
pub(crate) struct SystemProperties {
    values: BTreeMap<String, String>,
}

impl SystemProperties {
    /// Sets a property, and replaces an earlier value.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.values.insert(name.to_owned(), value.to_owned());
    }

    /// Returns the values of the property `name` and of all properties whose names continue with a
    /// dot, such as `zookeeper.superUser.2`.
    pub(super) fn family(&self, name: &str) -> impl Iterator<Item = &str> {
        self.values.iter().filter_map(move |(known, value)| {
            let rest = known.strip_prefix(name)?;
            (rest.is_empty() || rest.starts_with('.')).then_some(&**value)
        })
    }

    /// Replaces each `${name}` with the value of that property, as Java does in login files. `${/}`
    /// becomes a slash. `${{…}}` and expressions without a closing brace stay unchanged.
    /// Names of environment variables are not replaced.
    ///
    /// # Errors
    /// A property is not set, or the result is empty. The text may be a password, so the message
    /// contains only the name of the property.
    pub(crate) fn expand(&self, text: &str) -> Result<String, String> {
        let mut expanded = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(start) = rest.find("${") {
            let (before, variable) = rest.split_at(start);
            expanded.push_str(before);
            rest = variable;

            let is_double = variable.starts_with("${{");
            let closing = if is_double { "}}" } else { "}" };
            let Some(end) = variable.find(closing).map(|at| at + closing.len()) else { break };
            let (variable, behind) = variable.split_at(end);
            rest = behind;

            match &variable[2..variable.len() - 1] {
                _ if is_double => expanded.push_str(variable),
                "/" => expanded.push('/'),
                name => {
                    let value = self.value(name).ok_or_else(|| {
                        format!(
                            "{variable}: there is no such system property; set it with \
                             -D{name}=VALUE (environment variables are not looked up)"
                        )
                    })?;
                    expanded.push_str(&value);
                }
            }
        }
        expanded.push_str(rest);

        if expanded.is_empty() && !text.is_empty() {
            let why = "the value is empty, because the system property in ${…} is empty";
            return Err(why.to_owned());
        }
        Ok(expanded)
    }

    /// Returns the value of a property that is set, or that Java sets by itself.
    fn value(&self, name: &str) -> Option<Cow<'_, str>> {
        let set = self.values.get(name).map(|value| Cow::Borrowed(&**value));
        set.or_else(|| of_java(name).map(Cow::Owned))
    }
}

/// Returns the value of a property that Java sets by itself. Login files use it for paths, such as
/// `${user.home}/client.keytab`, also in sections that no server reads.
fn of_java(name: &str) -> Option<String> {
    match name {
        "user.home" => env::var("HOME").ok(),
        "user.name" => env::var("USER").ok(),
        "user.dir" => env::current_dir().ok()?.into_os_string().into_string().ok(),
        "java.io.tmpdir" => env::temp_dir().into_os_string().into_string().ok(),
        _ => None,
    }
}

impl fmt::Debug for SystemProperties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

impl InstanceSpec {
    /// Applies Java system properties, as pairs of name and value, and overrides earlier settings.
    /// Java receives such properties as `-Dname=value`. Properties that have no effect on Apache's
    /// servers have none here.
    ///
    /// ```
    /// use znode_testing::InstanceSpec;
    ///
    /// let property = |value: &str| [("zookeeper.enforceQuota".to_owned(), value.to_owned())];
    /// let spec = InstanceSpec::new().system_properties(property("true"))?;
    /// let wrong = spec.system_properties(property("maybe")).unwrap_err();
    /// assert!(wrong.to_string().contains("enforceQuota=maybe: must be true or false"));
    /// # Ok::<(), znode_testing::ConfigError>(())
    /// ```
    ///
    /// # Errors
    /// A property has an invalid value.
    pub fn system_properties(
        self,
        properties: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let mut raw = RawSettings::of(self);
        for (property, value) in properties {
            raw.take_system_property(&property, &value)?;
        }
        let logins = raw.security.read_logins(&raw.properties).map_err(ConfigError)?;
        let notes = raw.notes.drain(..).map(|note| note.to_string());
        for note in notes.chain(logins) {
            tracing::warn!("{note}");
        }
        raw.into_spec().map_err(ConfigError)
    }
}

impl RawSettings {
    /// Applies a system property, if Apache's servers read it.
    ///
    /// # Errors
    /// The value is invalid.
    pub(super) fn take_system_property(
        &mut self,
        name: &str,
        value: &str,
    ) -> Result<(), ConfigError> {
        self.properties.set(name, value);
        if name == "java.net.preferIPv4Stack" {
            self.spec.client_sockets.ipv4_only = value.eq_ignore_ascii_case("true");
        }

        let key = match name.strip_prefix("zookeeper.") {
            Some(key) if known::is_system_property(key) => {
                self.note_system_property(key, value);
                key
            }
            _ if known::BARE_PROPERTIES.contains(&name) => name,
            _ => return Ok(()),
        };
        self.operators.note_key(key);

        let found = keys::find(key);
        let is_known = found.is_some();
        let place = format!("-D{name}");
        let taken = self.set(&place, found, key, value);
        let shown = shown_value(key, value);
        let note = taken.map_err(|allowed| ConfigError(format!("{place}={shown}: {allowed}")))?;

        // Java programs have many properties, so there is no note about an unknown one.
        if is_known {
            self.notes.extend(note);
        }
        Ok(())
    }

    /// Records a key as a system property, as Apache's parser does with every key that it does not
    /// know.
    pub(super) fn note_system_property(&mut self, key: &str, value: &str) {
        if known::is_system_property(key) {
            let name = format!("zookeeper.{key}");
            self.properties.set(&name, value);
            let value = shown_value(key, value);
            let told = &mut self.spec.rules.system_properties;
            told.retain(|(known, _)| *known != name);
            told.push((name, value.to_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are the results of Java 17 for the same text in a login file.
    #[test]
    fn properties_are_expanded_as_java_expands_them() {
        let mut properties = SystemProperties::default();
        properties.set("P", "secret");
        properties.set("E", "");
        for (text, expanded) in [
            ("${P}", "secret"),
            ("x${P}y${P}", "xsecretysecret"),
            ("$${P}", "$secret"),
            ("${/}", "/"),
            ("${P", "${P"),
            ("$P", "$P"),
            ("${{P}}${P}", "${{P}}secret"),
            ("${{P} ${P}", "${{P} ${P}"),
            ("", ""),
            ("x${E}", "x"),
        ] {
            assert_eq!(properties.expand(text).as_deref(), Ok(expanded), "{text}");
        }
        for text in ["${HOME}", "p${NOT_SET}", "a${}b", "${E}"] {
            assert!(properties.expand(text).is_err(), "{text}");
        }
        let here = env::current_dir().unwrap();
        let expanded = properties.expand("${user.dir}/a").unwrap();
        assert_eq!(expanded, here.join("a").display().to_string(), "Java sets this one itself");
        properties.set("user.dir", "/elsewhere");
        assert_eq!(properties.expand("${user.dir}").as_deref(), Ok("/elsewhere"));
        assert!(!format!("{properties:?}").contains("secret"));
    }
}
