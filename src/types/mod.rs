//! The values that all parts of the client use. Those that can be invalid are parsed once, and are
//! valid from then on.

pub(crate) mod acl;
pub(crate) mod acl_rules;
pub(crate) mod acl_text;
pub(crate) mod backoff;
pub(crate) mod chroot;
pub(crate) mod container_acl;
pub(crate) mod create_mode;
pub(crate) mod default_acl;
pub(crate) mod event;
pub(crate) mod moment;
pub(crate) mod mutex;
pub(crate) mod one_line;
pub mod path;
pub(crate) mod path_limits;
pub(crate) mod purpose;
pub(crate) mod random;
pub(crate) mod secret;
pub(crate) mod state;
