//! Recognizes the witnesses that may stay after their calls have ended.

/// Returns whether a node with this data is a fence against late requests. It blocks no client, and
/// stays for five minutes.
pub fn is_fence(data: &[u8]) -> bool {
    data.starts_with(b"fence after ")
}
