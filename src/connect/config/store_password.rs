//! Gives a key store the password of its setting, and follows changes of that password's file.

use std::path::{Path, PathBuf};

use super::secret_files::read_one;
use super::values::{ConfigValues, Kind};
use crate::io::tls::KeyStore;
use crate::types::mutex::Mutex;
use crate::types::secret::Secret;

/// A file with a password, which operators may replace together with its store.
struct PasswordFile {
    /// The settings, with the last password that could be read.
    values: ConfigValues,
    setting: &'static str,
    directory: PathBuf,
    is_failing: bool,
}

/// Returns `store` with the password in `setting`. The files of `values` must have been read.
pub(super) fn with_password(
    store: KeyStore,
    values: &ConfigValues,
    setting: &'static str,
    directory: &Path,
) -> KeyStore {
    // A pipe can be read only once, and opening it again could block forever.
    let has_regular_file =
        values.file_of(setting).is_some_and(|path| directory.join(path).is_file());
    if !has_regular_file {
        return store.password(values.password(setting).cloned().unwrap_or_default());
    }

    let file = Mutex::new(PasswordFile {
        values: values.clone(),
        setting,
        directory: directory.to_owned(),
        is_failing: false,
    });
    store.password_reader(move || file.lock().read())
}

impl PasswordFile {
    /// Reads the password. If that fails, returns the previous one, which may still open the store.
    fn read(&mut self) -> Secret {
        let result = read_one(&mut self.values, (self.setting, Kind::Password), &self.directory);

        // The failure is logged once, until the file can be read again.
        if let Err(error) = &result
            && !self.is_failing
        {
            tracing::warn!(
                %error,
                "cannot read the password of a key store again; continuing with the previous one"
            );
        }
        self.is_failing = result.is_err();

        self.values.password(self.setting).cloned().unwrap_or_default()
    }
}
