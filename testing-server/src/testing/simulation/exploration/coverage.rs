//! Finds the kinds of runs that a test calls for, and that its limits leave out.

use std::collections::BTreeMap;
use std::fmt;

use super::limits::Setting;
use super::run_name::RunName;

/// The kinds of runs that were called for. One that has had no run yet has the setting that limits
/// it.
#[derive(Debug, Default)]
pub(super) struct Coverage(BTreeMap<String, Option<Setting>>);

/// The kinds of runs that were never tried, by the setting that adds them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct LeftOut(BTreeMap<Setting, Vec<String>>);

impl Coverage {
    pub(super) fn call_for(&mut self, run: &RunName, setting: Setting) {
        self.0.entry(run.kind_name()).or_insert(Some(setting));
    }

    pub(super) fn note_tried(&mut self, run: &RunName) {
        self.0.insert(run.kind_name(), None);
    }

    pub(super) fn left_out(&self) -> LeftOut {
        let mut kinds = BTreeMap::<_, Vec<_>>::new();
        for (kind, setting) in &self.0 {
            if let Some(setting) = setting {
                kinds.entry(*setting).or_default().push(kind.clone());
            }
        }
        LeftOut(kinds)
    }
}

/// Each line begins with a line break.
impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (setting, kinds) in &self.0 {
            write!(f, "\nnot tried: {}; `{}` adds them", kinds.join(", "), setting.name())?;
        }
        Ok(())
    }
}
