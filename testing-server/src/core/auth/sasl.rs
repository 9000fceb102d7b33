//! The `sasl` scheme, and the server side of the mechanism DIGEST-MD5.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha1::{Digest as _, Sha1};
use znode::__private::sasl::Challenge;
use znode::__private::sasl::{Exchange, is_equal};
use znode::Secret;

use super::{AuthScheme, Identity};

/// The realm that the server sends. It is also the server name in the digest URI.
const SERVER: &str = "zk-sasl-md5";
/// The digest URI that clients must send.
const URI: &str = "zookeeper/zk-sasl-md5";

/// The SASL users and the settings for SASL.
#[derive(Debug, Clone, Default)]
pub(crate) struct Logins {
    /// The password of each user; empty if no users are configured.
    pub(crate) users: BTreeMap<String, Secret>,
    /// Users with all permissions. The settings `superUser` and `superUser.*` contain them.
    pub(crate) super_users: Vec<String>,
    /// Whether access control lists can contain ids of the scheme `sasl`.
    pub(crate) scheme: bool,
    /// The id in access control lists that applies to every SASL user: `letAnySaslUserDoX`.
    pub(crate) anyone: Option<String>,
    /// Whether clients that fail to authenticate may stay connected without an identity:
    /// `allowSaslFailedClients`.
    pub(crate) allow_failed: bool,
    /// A client must authenticate with one of these schemes before it may send requests. The list
    /// contains `sasl` with `sessionRequireClientSASLAuth`, otherwise the schemes in
    /// `enforce.auth.schemes`.
    pub(crate) enforced: Vec<String>,
}

impl Logins {
    /// Returns whether a client with these identities has authenticated with one of the schemes in
    /// `enforced`. The caller checks first that this list is not empty.
    pub(crate) fn admit(&self, identities: &[Identity]) -> bool {
        let enforced = |identity: &Identity| self.enforced.iter().any(|s| **s == *identity.scheme);
        identities.iter().any(enforced)
    }

    /// Returns whether clients must authenticate with SASL before they may send requests.
    pub(crate) fn is_required(&self) -> bool {
        self.enforced.iter().any(|scheme| scheme == "sasl")
    }

    /// Returns the identities of a client that has authenticated as `user`.
    pub(crate) fn identities(&self, user: &str) -> Vec<Identity> {
        let mut identities = vec![Identity::new("sasl", user)];
        if !user.is_empty() && self.super_users.iter().any(|one| one == user) {
            identities.push(Identity::new("super", ""));
        }
        identities
    }
}

/// The state of a client's SASL authentication.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum SaslState {
    /// The client has not started the authentication.
    #[default]
    NotStarted,
    /// The server has sent a challenge with this nonce.
    Challenged { nonce: String },
    /// The authentication has succeeded or failed.
    Finished,
}

/// The result of processing a SASL token from a client.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The server must send this challenge to the client.
    Challenge(String),
    /// The client has authenticated as this user. The server must send `proof` to the client. It
    /// proves that the server knows the password, too.
    Authenticated { user: String, proof: String },
    /// The authentication has failed. The text is the reason for the log.
    Failed(&'static str),
}

impl SaslState {
    /// Processes a SASL token from the client. If the result is a challenge, it contains `nonce`.
    pub(crate) fn answer(&mut self, logins: &Logins, token: &[u8], nonce: String) -> Step {
        match std::mem::replace(self, Self::Finished) {
            // A client may begin with the response from an earlier login. Apache's server ignores
            // it and sends a challenge, which RFC 2831 allows in section 2.2.
            Self::NotStarted => {
                let challenge = format!(
                    "realm=\"{SERVER}\",nonce=\"{nonce}\",charset=utf-8,algorithm=md5-sess"
                );
                *self = Self::Challenged { nonce };
                Step::Challenge(challenge)
            }
            Self::Challenged { nonce } => match check(logins, token, &nonce) {
                Ok((user, proof)) => Step::Authenticated { user, proof },
                Err(why) => Step::Failed(why),
            },
            Self::Finished => {
                Step::Failed("the client has sent another login message after the login had ended")
            }
        }
    }
}

/// Checks a client's response to the challenge. Returns the user name, and the proof for the client
/// that the server knows the password.
fn check(logins: &Logins, response: &[u8], nonce: &str) -> Result<(String, String), &'static str> {
    let response = Challenge::parse(response)
        .map_err(|_| "the client's login message is not valid DIGEST-MD5")?;
    let is_utf8 = response.get("charset").is_some();
    let text = |name| response.get(name).map(|value| decoded(value, is_utf8));

    let user = text("username").ok_or("the client's login message has no user name")?;
    let realm = text("realm").unwrap_or_default();
    if !realm.is_empty() && realm != SERVER {
        return Err("the client logs in to another realm than zk-sasl-md5");
    }
    if response.get("nonce") != Some(nonce.as_bytes()) || response.get("nc") != Some(b"00000001") {
        return Err("the client's login message belongs to another connection; the client has a \
                    bug, or an attacker has recorded and repeated the message");
    }
    if response.get("qop").is_some_and(|qop| qop != b"auth") {
        return Err("the client requires signed or encrypted SASL messages, and this server \
                    supports neither; allow qop=auth in the client, and use TLS");
    }
    let uri = response.get("digest-uri").unwrap_or_default();
    if !uri.eq_ignore_ascii_case(URI.as_bytes()) {
        return Err("the client logs in to another service than zookeeper/zk-sasl-md5");
    }

    let cnonce =
        response.get("cnonce").ok_or("the client's login message lacks the field cnonce")?;
    let client_proof =
        response.get("response").ok_or("the client's login message lacks the field response")?;
    let password = logins.users.get(&user);
    let empty_password = Secret::default();
    let exchange = Exchange {
        user: &user,
        realm: &realm,
        password: password.unwrap_or(&empty_password).expose(),
        authzid: response.get("authzid").filter(|authzid| !authzid.is_empty()),
        nonce: nonce.as_bytes(),
        cnonce,
        uri,
    };

    // The response is computed for unknown users too, so that the response time does not reveal
    // which users exist.
    let knows_password = is_equal(client_proof, exchange.response().as_bytes());
    if password.is_none() || !knows_password {
        return Err("unknown user name or wrong password");
    }
    // The authorization id is always in UTF-8.
    if exchange.authzid.is_some_and(|authzid| authzid != user.as_bytes()) {
        return Err("the client's authorization id differs from its user name");
    }

    let proof = format!("rspauth={}", exchange.proof());
    Ok((user, proof))
}

/// Decodes text as UTF-8 if the client has declared it, otherwise as ISO 8859-1.
fn decoded(value: &[u8], is_utf8: bool) -> String {
    if is_utf8 {
        String::from_utf8_lossy(value).into_owned()
    } else {
        value.iter().map(|byte| char::from(*byte)).collect()
    }
}

/// Returns a nonce that differs for each `count`. Nobody can predict the nonce without the seed.
pub(crate) fn nonce(seed: [u64; 2], count: u64) -> String {
    let mut hash = Sha1::new();
    for part in [seed[0], seed[1], count] {
        hash.update(part.to_be_bytes());
    }
    STANDARD.encode(hash.finalize())
}

/// The `sasl` scheme. A client gets an identity of this scheme by SASL authentication, not by an
/// `auth` request.
#[derive(Debug)]
pub(crate) struct Sasl {
    anyone: Option<Box<str>>,
}

impl Sasl {
    /// Creates the scheme. `anyone` is the id in access control lists that applies to every SASL
    /// user, if there is such an id.
    pub(crate) fn new(anyone: Option<Box<str>>) -> Self {
        Self { anyone }
    }
}

impl AuthScheme for Sasl {
    fn name(&self) -> &str {
        "sasl"
    }

    fn authenticate(&self, _peer: IpAddr, _auth: Option<&[u8]>) -> Option<Vec<Identity>> {
        None
    }

    /// Returns whether the id is a name without an `@`, or a Kerberos principal:
    /// `service[/host]@realm`.
    fn is_valid(&self, id: &str) -> bool {
        let Some((name, realm)) = id.split_once('@') else { return true };
        !realm.contains(['@', '/']) && name.matches('/').count() <= 1
    }

    fn matches(&self, id: &str, named: &str) -> bool {
        id == "super" || id == named || self.anyone.as_deref() == Some(named)
    }

    fn is_authenticated(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use znode::sasl::{SaslConversation, SaslMechanism, SaslStep};
    use znode::{DigestMd5, HostPort};

    fn logins() -> Logins {
        let users = [("bob", "secret"), ("J\u{fc}rgen", "\u{3c0}")];
        let users = users.map(|(user, password)| (user.to_owned(), Secret::from(password)));
        Logins { users: users.into(), ..Logins::default() }
    }

    fn client(user: &str, password: &str) -> Box<dyn SaslConversation> {
        DigestMd5::new(user, password).begin(&HostPort::new("h", 1), [7; 16])
    }

    /// Runs a complete authentication, and returns the server's result and the client's state.
    fn talk(user: &str, password: &str) -> (Step, Box<dyn SaslConversation>) {
        let mut client = client(user, password);
        let mut server = SaslState::default();
        let opening = client.open().unwrap();
        let Step::Challenge(challenge) = server.answer(&logins(), &opening, nonce([1, 2], 3))
        else {
            panic!("no challenge");
        };
        let Ok(SaslStep::Send(response)) = client.answer(Some(challenge.as_bytes())) else {
            panic!("no response");
        };
        (server.answer(&logins(), &response, String::new()), client)
    }

    #[test]
    fn client_and_server_authenticate_each_other() {
        for (user, password) in [("bob", "secret"), ("J\u{fc}rgen", "\u{3c0}")] {
            let (step, mut client) = talk(user, password);
            let Step::Authenticated { user: proved, proof } = step else { panic!("{step:?}") };
            assert_eq!(proved, user);
            assert_eq!(client.answer(Some(proof.as_bytes())).unwrap(), SaslStep::Done);
        }
    }

    #[test]
    fn wrong_password_is_refused() {
        for (user, password) in [("bob", "wrong"), ("alice", "secret"), ("alice", ""), ("", "")] {
            assert!(matches!(talk(user, password).0, Step::Failed(_)), "{user} {password}");
        }
    }

    #[test]
    fn response_of_another_length_is_refused() {
        let challenge = b"realm=\"zk-sasl-md5\",nonce=\"one\",algorithm=md5-sess";
        let step = client("bob", "secret").answer(Some(challenge));
        let Ok(SaslStep::Send(message)) = step else { panic!("{step:?}") };
        let message = String::from_utf8(message).unwrap();
        let right = &message.split_once("response=").unwrap().1[..32];

        for response in [right, "", &right[..31], &format!("{right}0")] {
            let changed = message.replace(right, &format!("\"{response}\""));
            let checked = check(&logins(), changed.as_bytes(), "one");
            assert_eq!(checked.is_ok(), response == right, "{changed}");
        }
    }

    #[test]
    fn login_for_another_identity_is_refused() {
        let log_in = |authzid: &str| {
            let exchange = Exchange {
                user: "bob",
                realm: SERVER,
                password: b"secret",
                authzid: Some(authzid.as_bytes()),
                nonce: b"one",
                cnonce: b"two",
                uri: URI.as_bytes(),
            };
            let response = format!(
                "username=bob,realm=\"{SERVER}\",nonce=one,nc=00000001,cnonce=two,\
                 digest-uri=\"{URI}\",response={},authzid={authzid}",
                exchange.response()
            );
            check(&logins(), response.as_bytes(), "one").map(|(user, _)| user)
        };

        assert_eq!(log_in("bob").as_deref(), Ok("bob"));
        assert!(log_in("super").is_err_and(|why| why.contains("authorization id")));
    }

    /// A SASL response is valid once, and only for the challenge that it answers.
    #[test]
    fn sasl_response_cannot_be_replayed() {
        let mut first = SaslState::default();
        first.answer(&logins(), b"", "one".to_owned());
        let mut bob = client("bob", "secret");
        let challenge = b"realm=\"zk-sasl-md5\",nonce=\"one\",algorithm=md5-sess";
        let Ok(SaslStep::Send(response)) = bob.answer(Some(challenge)) else { panic!() };
        let mut second = SaslState::default();
        second.answer(&logins(), b"", "two".to_owned());
        assert!(matches!(second.answer(&logins(), &response, String::new()), Step::Failed(_)));
        assert!(matches!(
            first.answer(&logins(), &response, String::new()),
            Step::Authenticated { .. }
        ));
        assert!(matches!(first.answer(&logins(), &response, String::new()), Step::Failed(_)));
        assert!(matches!(first.answer(&logins(), b"", String::new()), Step::Failed(_)));
        let early = SaslState::default().answer(&logins(), &response, String::new());
        assert!(matches!(early, Step::Challenge(_)));
    }

    #[test]
    fn sasl_scheme_accepts_user_names_and_kerberos_principals_as_ids() {
        let scheme = Sasl::new(Some("anyone".into()));
        for id in ["bob", "a/b", "zk/host@REALM", "bob@REALM", ""] {
            assert!(scheme.is_valid(id), "{id}");
        }
        for id in ["a@b@c", "a/b/c@R", "a@b/c"] {
            assert!(!scheme.is_valid(id), "{id}");
        }
        assert!(scheme.matches("bob", "anyone") && scheme.matches("super", "bob"));
        assert!(!scheme.matches("bob", "alice"));
        assert_ne!(nonce([1, 2], 3), nonce([1, 2], 4));
    }
}
