//! The lines of a configuration file at which its keys are set, for messages.

use std::collections::BTreeMap;

use super::Config;
use super::lines::last_lines;
use crate::properties;

/// The name of a file, and for each key the line that sets its value.
#[derive(Debug, Clone)]
pub(super) struct Places {
    file: String,
    lines: BTreeMap<String, usize>,
}

impl Places {
    /// Finds the keys in the text of a file.
    pub(super) fn new(file: &str, text: &str) -> Self {
        // An invalid line is reported when the text is applied.
        let properties = properties::parse(text).unwrap_or_default();
        let lines = last_lines(&properties).into_iter();
        let lines = lines.map(|(key, line)| (key.to_owned(), line)).collect();
        Self { file: file.to_owned(), lines }
    }

    /// Adds the file to a message, and the line if the message starts with a key of the file.
    pub(super) fn locate(&self, message: &str) -> String {
        let key = message.split(['=', ':', ',']).next().unwrap_or_default();
        match self.position(key) {
            Some(position) => format!("{position}: {message}"),
            None => format!("{}: {message}", self.file),
        }
    }

    fn position(&self, key: &str) -> Option<String> {
        self.lines.get(key).map(|line| format!("{}:{line}", self.file))
    }
}

impl Config {
    /// Returns the file and the line at which a key is set, or `None` if the file does not set it.
    /// If a server with this configuration does not start, a program can add this position to the
    /// error message.
    ///
    /// ```
    /// use znode_testing::Config;
    ///
    /// let config = Config::parse("zoo.cfg", "dataDir=/var/zk\nclientPort=2181\n")?;
    /// assert_eq!(config.position("clientPort").as_deref(), Some("zoo.cfg:2"));
    /// # Ok::<(), znode_testing::ConfigError>(())
    /// ```
    pub fn position(&self, key: &str) -> Option<String> {
        self.places.position(key)
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, InstanceSpec};

    #[test]
    fn errors_name_the_line_of_the_setting() {
        let error = |text| Config::parse("z", text).unwrap_err().to_string();
        for (text, start) in [
            ("dataDir=/d\nclientPort=1\nminSessionTimeout=99999", "z:3: minSessionTimeout=99999: "),
            ("dataDir=/d\nclientPort=1\nserver.1=h:1:2;77\n", "z:2: clientPort=1: must be 77"),
            ("dataDir=/d\nclientPort=1\nclientPort=2\nserver.1=h:1:2;77\n", "z:3: clientPort=2: "),
            ("dataDir=/d\nclientPort=1\ndynamicConfigFile=/no/such\n", "z:3: dynamicConfigFile="),
            ("clientPort=1\n", "z: dataDir: must be set"),
        ] {
            assert!(error(text).starts_with(start), "{}", error(text));
        }
        let wrong = InstanceSpec::new().zoo_cfg("tickTime=9\nmaxSessionTimeout=1").unwrap_err();
        assert!(wrong.to_string().starts_with("zoo.cfg: minSessionTimeout"), "{wrong}");
    }
}
