//! What only the packages of this project use. It is no interface, and changes without notice.

pub use crate::__record as record;
pub use crate::client::internals::ClientInternals;
pub use crate::connect::config::{
    config_from_values, ensemble_of, values as config_values, values_of,
};
pub use crate::connect::options::connect::{check_secrets, server_status};
pub use crate::connect::options::service::contender_name;
pub use crate::error::whole_call::{may_have_changed, set_earlier_effect, with_caller_index};
pub use crate::error::{carried, carry, is_parent_missing, lacks_acl, refusals, with_advice};
pub use crate::framework::after_sync::{find_own, find_own_sequential, read_after_sync};
pub use crate::framework::anchors::{
    ANCHOR, Denials, KeptBy, allow_data, create_parent, is_anchor, refuse_anchor,
};
pub use crate::framework::containers::with_container_mode;
pub use crate::framework::create_or_set::set_existing;
pub use crate::framework::late::SendMark;
pub use crate::framework::parents::ensure_parent;
pub use crate::framework::resends::{LOST_REPLIES_MAX, Resends};
pub use crate::framework::retry_idempotent::{RetryBackoff, is_transient_for_write};
pub use crate::framework::sequence_counter::{advance_sequence, sequence_counter};
pub use crate::framework::sweeper::{CleanupOp, OrphanNode, Ownership};
pub use crate::framework::transact::extension::{
    CommitError, Extension, extend, transact_extended, transaction_client,
};
pub use crate::framework::witness::node::{MakeParent, Witness};
pub use crate::framework::witness::proof::{Finding, Proof, ProofStep, Proved, write};
pub use crate::hosts::connect_string::parse_connect_string;
pub use crate::io::report::metric::{Counted, Labels, Metric, PATHS_MAX, path_label};
pub use crate::io::rt::budget::{SpendBudget, yield_at_end, yield_on_error};
pub use crate::io::shared::cleanups::{Cleanup, Undoing};
pub use crate::io::shared::holders::Holder;
pub use crate::io::shared::last_step::SessionHold;
pub use crate::io::shared::listeners::add_listener;
#[cfg(feature = "__tls")]
pub use crate::io::tls::{
    provider as tls_provider, store as tls_store, trust as tls_trust, verifier as tls_verifier,
};
pub use crate::io::{event_queue, limited_file};
pub use crate::ops::identities::with_known_hashes;
pub use crate::ops::multi_read::check_permissions;
pub use crate::ops::{
    ChildNames, as_sent_by, check_transaction, child_names, child_names_watched, get_nullable_data,
    op_len, with_null_data,
};
pub use crate::types::backoff::Backoff;
pub use crate::types::container_acl::{is_marked_acl, marked_acl, unmarked_acl};
pub use crate::types::mutex::Mutex;
pub use crate::types::one_line::OneLine;
pub use crate::types::path_limits::{OversizedPath, QuotedPath, check_path_limits};
pub use crate::types::random::Random;
pub use crate::types::state::StateListener;

/// What ACLs allow, and their notation.
pub mod acl {
    pub use crate::types::acl_rules::*;
    pub use crate::types::acl_text::{lacks_hash, split_entry};
}

/// The records of the client protocol, which the server reads and writes, too.
pub mod proto {
    pub use crate::proto::acl::*;
    pub use crate::proto::connect::*;
    pub use crate::proto::error_code::*;
    pub use crate::proto::header::*;
    pub use crate::proto::ids::*;
    pub use crate::proto::jute::*;
    pub use crate::proto::op_code::*;
    pub use crate::proto::stat::*;
    pub use crate::proto::watcher_event::*;

    /// The records of transactions.
    pub mod multi {
        pub use crate::proto::multi::*;
    }

    /// The bodies of replies.
    pub mod replies {
        pub use crate::proto::replies::*;
    }

    /// The bodies of requests.
    pub mod requests {
        pub use crate::proto::requests::*;
    }
}

/// What both sides of DIGEST-MD5 parse and compute.
#[cfg(feature = "sasl")]
pub mod sasl {
    pub use crate::sasl::challenge::*;
    pub use crate::sasl::digest::*;
}

/// The state machine of a session, for tests and benchmarks that drive it themselves.
pub mod session {
    pub use crate::session::*;
}

/// The tasks, timers and clocks of the client, and the hooks through which a simulation controls
/// them.
pub mod task {
    pub use crate::connect::hooks::{Hooks, replace_hooks};
    pub use crate::io::rt::task::{
        AbortOnDrop, Elapsed, Runtime, SIMULATED_DOMAIN, VirtualClock, boxed_task,
        replace_wall_clock, wall_clock,
    };
}

/// Returns the default ACL of `client`, if the application or the settings have chosen one.
pub fn chosen_acl(client: &crate::Client) -> Option<&[crate::Acl]> {
    client.default_acl.chosen()
}

/// Returns a client of the same session that has no chroot.
pub fn without_chroot(client: &crate::Client) -> crate::Client {
    client.without_chroot()
}

/// Returns a clone of `client` that does not keep the session open.
pub fn weak_client(client: &crate::Client) -> crate::Client {
    client.weak()
}

/// Returns how long `connect` waits for a session.
pub fn connect_timeout(options: &crate::ConnectOptions) -> std::time::Duration {
    options.connect_timeout
}

/// Gives a client the timing of an exploration, with which the faults of short programs show.
pub fn set_explored(options: &mut crate::ConnectOptions) {
    options.is_explored = true;
}
