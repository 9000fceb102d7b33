//! Decides with which identities a supervisor opens its next session, after the program has
//! replaced some or servers have refused some.

use crate::types::secret::Secret;

/// How often in a row servers refuse the last identity of a scheme before the supervisor gives it
/// up. The pauses between these attempts add up to about half a minute, so a short outage of the
/// service that checks tokens costs no permissions.
const REFUSALS_MAX: u32 = 10;

/// The scheme of an identity, and its payload.
type Identity = (String, Secret);

/// The identities for the next session of a supervisor.
#[derive(Debug)]
pub(super) struct Identities {
    all: Vec<Identity>,
    /// The schemes of the identities in the options. The program has asked for sessions with these,
    /// so no session is opened without them.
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
        self.all.retain(|(scheme, auth)| *scheme != identity.0 || added_later.contains(auth));
        if !self.all.contains(&identity) {
            self.all.push(identity);
        }
    }

    /// Records that a server has refused an identity. Returns whether it is given up.
    pub(super) fn refuse(&mut self, identity: &Identity) -> bool {
        let Some(at) = self.all.iter().position(|known| known == identity) else { return false };
        let refusals = match self.refused.take() {
            Some((last, refusals)) if last == *identity => refusals.saturating_add(1),
            _ => 1,
        };
        self.refused = Some((identity.clone(), refusals));
        let (scheme, _) = identity;
        let has_other = self.all.iter().any(|other| other.0 == *scheme && other != identity);
        let is_given_up = has_other || refusals >= REFUSALS_MAX && !self.required.contains(scheme);
        if is_given_up {
            self.all.remove(at);
        }
        is_given_up
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(text: &str) -> Identity {
        ("token".to_owned(), text.into())
    }

    #[test]
    fn last_identity_of_a_required_scheme_is_never_given_up() {
        let mut identities = Identities::new(vec![token("configured")]);
        identities.inherit(vec![token("configured"), token("added")]);
        assert!(identities.refuse(&token("configured")));
        assert!((0..2 * REFUSALS_MAX).all(|_| !identities.refuse(&token("added"))));
        assert_eq!(identities.all(), [token("added")]);
    }

    #[test]
    fn replacement_gets_as_many_attempts_as_the_replaced_identity() {
        let mut identities = Identities::new(Vec::new());
        for text in ["first", "second"] {
            identities.replace(token(text), &[]);
            assert!((1..REFUSALS_MAX).all(|_| !identities.refuse(&token(text))));
        }
        assert!(identities.refuse(&token("second")));
        assert_eq!(identities.all(), []);
    }
}
