//! What a client was connected for.

/// What a client was connected for. Logs and errors give different advice for each purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The application has connected the client itself.
    Standalone,
    /// A supervisor has connected the client, and opens the next session.
    Supervised,
    /// The client only closes an earlier session, whose loss was already logged.
    Closing,
}
