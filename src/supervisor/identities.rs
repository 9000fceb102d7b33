//! Decides with which identities a supervisor opens its next session, after the application has
//! replaced some or servers have refused some.

use crate::types::secret::Secret;

/// How often in a row servers refuse the last identity of a scheme before the supervisor drops it.
/// The backoff between these attempts adds up to about half a minute, so a short outage of the
/// service that checks tokens costs no permissions.
const REFUSALS_MAX: u32 = 10;

/// The scheme of an identity, and its payload.
type Identity = (String, Secret);

/// The identities for the next session of a supervisor.
#[derive(Debug)]
pub(super) struct Identities {
    all: Vec<Identity>,
    /// The schemes of the identities in the options. The application has asked for sessions with
    /// these, so no session is opened without them.
    required: Vec<String>,
    /// The identity that servers have refused last, and how often in a row.
    refused: Option<(Identity, u32)>,
}

impl Identities {
    pub(super) fn new(configured: Vec<Identity>) -> Self {
        let required = configured.iter().map(|(scheme, _)| scheme.clone()).collect();
        Self { all: configured, required, refused: None }
    }

    pub(super) fn all(&self) -> &[Identity] {
        &self.all
    }

    /// Adopts the identities that servers have accepted in a session that has ended.
    pub(super) fn inherit(&mut self, accepted: Vec<Identity>) {
        self.all = accepted;
        self.refused = None;
    }

    /// Replaces all identities of a scheme, except those that were added later.
    pub(super) fn replace(&mut self, identity: Identity, added_later: &[Secret]) {
        let (replaced_scheme, _) = &identity;
        self.all.retain(|(scheme, auth)| scheme != replaced_scheme || added_later.contains(auth));

        if !self.all.contains(&identity) {
            self.all.push(identity);
        }
    }

    /// Records that a server has refused an identity. Returns whether the identity is dropped.
    pub(super) fn record_refusal(&mut self, identity: &Identity) -> bool {
        // The identity may have been replaced in the meantime.
        let Some(index) = self.all.iter().position(|known| known == identity) else { return false };

        let refusals = match self.refused.take() {
            Some((previous, refusals)) if previous == *identity => refusals.saturating_add(1),
            _ => 1,
        };
        self.refused = Some((identity.clone(), refusals));

        let (scheme, auth) = identity;
        let has_alternative = self
            .all
            .iter()
            .any(|(other_scheme, other_auth)| other_scheme == scheme && other_auth != auth);
        let is_required = self.required.contains(scheme);
        let is_dropped = has_alternative || (refusals >= REFUSALS_MAX && !is_required);
        if is_dropped {
            self.all.remove(index);
        }
        is_dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(text: &str) -> Identity {
        ("token".to_owned(), text.into())
    }

    #[test]
    fn last_identity_of_a_required_scheme_is_never_dropped() {
        let mut identities = Identities::new(vec![token("configured")]);
        identities.inherit(vec![token("configured"), token("added")]);
        assert!(identities.record_refusal(&token("configured")));
        assert!((0..2 * REFUSALS_MAX).all(|_| !identities.record_refusal(&token("added"))));
        assert_eq!(identities.all(), [token("added")]);
    }

    #[test]
    fn replacement_gets_as_many_attempts_as_the_replaced_identity() {
        let mut identities = Identities::new(Vec::new());
        for text in ["first", "second"] {
            identities.replace(token(text), &[]);
            assert!((1..REFUSALS_MAX).all(|_| !identities.record_refusal(&token(text))));
        }
        assert!(identities.record_refusal(&token("second")));
        assert_eq!(identities.all(), []);
    }

    #[test]
    fn refusal_of_a_replaced_identity_drops_nothing() {
        let mut identities = Identities::new(vec![token("old")]);
        identities.replace(token("new"), &[]);
        assert!(!identities.record_refusal(&token("old")));
        assert_eq!(identities.all(), [token("new")]);
    }
}
