//! The client's side of DIGEST-MD5 (RFC 2831), without signatures or encryption of later messages
//! (`auth`), as ZooKeeper's servers use it.

use std::fmt;

use super::challenge::{Challenge, malformed, quoted};
use super::digest::{Exchange, encoded, hex, is_equal};
use super::{SaslConversation, SaslError, SaslMechanism, SaslStep};
use crate::hosts::connect_string::HostPort;
use crate::types::secret::Secret;

/// The server's name in the digest URI of ZooKeeper's servers. It is also the realm, unless the
/// server names another one.
const SERVER: &str = "zk-sasl-md5";

/// The name of the service in the digest URI.
const SERVICE: &str = "zookeeper";

/// The maximum length of signed or encrypted messages, which the response has to name. This client
/// sends none.
const MAXBUF: usize = 65536;

/// A SASL mechanism by which the client proves that it knows a password, without sending the
/// password. The server proves in the same way that it knows the password.
///
/// The mechanism is old: an attacker who records a login can find the password by trying many
/// passwords. So use the mechanism over TLS. ZooKeeper's servers support this mechanism if their
/// JAAS configuration names `DigestLoginModule` and they do not run in FIPS mode. Apache ZooKeeper
/// 3.9.6 runs in that mode unless it has `fips-mode=false`.
///
/// Requires the `sasl` feature.
///
/// ```no_run
/// # async fn example() -> Result<(), znode::Error> {
/// use znode::{ConnectOptions, DigestMd5};
///
/// let bob = DigestMd5::new("bob", "secret");
/// let client = ConnectOptions::new().sasl(bob).connect("zk1:2181").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct DigestMd5 {
    user: String,
    password: Secret,
    /// The digest URI, in the form `service/server`.
    uri: String,
}

impl DigestMd5 {
    /// Creates the mechanism from a user name and the password of this user.
    ///
    /// The user name is hashed as ISO 8859-1 if this character set contains all its characters, and
    /// as UTF-8 otherwise. The same applies to the password.
    pub fn new(user: impl Into<String>, password: impl Into<Secret>) -> Self {
        let uri = format!("{SERVICE}/{SERVER}");
        Self { user: user.into(), password: password.into(), uri }
    }

    /// Sets the digest URI. This URI names the service to which the client logs in. The default is
    /// `zookeeper/zk-sasl-md5`, the URI of all ZooKeeper servers. Another URI is necessary only if
    /// a server of another kind requires it.
    ///
    /// ```
    /// let bob = znode::DigestMd5::new("bob", "secret").digest_uri("zookeeper/zk.example.com");
    /// assert!(!format!("{bob:?}").contains("secret"));
    /// ```
    #[must_use]
    pub fn digest_uri(self, uri: impl Into<String>) -> Self {
        Self { uri: uri.into(), ..self }
    }
}

impl SaslMechanism for DigestMd5 {
    fn begin(&self, _: &HostPort, random: [u8; 16]) -> Box<dyn SaslConversation> {
        Box::new(Conversation {
            mechanism: self.clone(),
            cnonce: hex(&random),
            phase: Phase::Opening,
        })
    }
}

/// One login: the client sends an empty message, the server a challenge, the client its response,
/// and the server the proof that it knows the password.
struct Conversation {
    mechanism: DigestMd5,
    cnonce: String,
    phase: Phase,
}

enum Phase {
    Opening,
    Challenged {
        /// The proof that the server has to send.
        proof: String,
    },
    Finished,
}

impl SaslConversation for Conversation {
    fn open(&mut self) -> Result<Vec<u8>, SaslError> {
        Ok(Vec::new())
    }

    fn answer(&mut self, token: Option<&[u8]>) -> Result<SaslStep, SaslError> {
        let token = token.ok_or_else(|| self.refused())?;
        let challenge = Challenge::parse(token)?;

        match &self.phase {
            Phase::Opening => {
                let (response, proof) = self.respond(&challenge)?;
                self.phase = Phase::Challenged { proof };
                Ok(SaslStep::Send(response))
            }
            Phase::Challenged { proof } => {
                let received = challenge.get("rspauth").unwrap_or_default();
                if !is_equal(received, proof.as_bytes()) {
                    return Err(SaslError::new(
                        "the server did not prove that it knows the password; it may be an \
                         impostor",
                    ));
                }
                self.phase = Phase::Finished;
                Ok(SaslStep::Done)
            }
            Phase::Finished => {
                Err(SaslError::new("the server sent another message after the end of the login"))
            }
        }
    }

    fn refused(&self) -> SaslError {
        SaslError::new(match self.phase {
            Phase::Opening => {
                "the server does not offer DIGEST-MD5, so it has not checked the password: it has \
                 no SASL configured, or only Kerberos, or it runs in FIPS mode; Apache ZooKeeper \
                 3.9.6 needs fips-mode=false for DIGEST-MD5"
            }
            _ => "the server refused the user or the password",
        })
    }
}

impl Conversation {
    /// Returns the client's response to a challenge, and the proof that the server has to send
    /// after it.
    fn respond(&self, challenge: &Challenge) -> Result<(Vec<u8>, String), SaslError> {
        let nonce = challenge.get("nonce").filter(|nonce| !nonce.is_empty());
        let nonce = nonce.ok_or_else(|| malformed("it has no nonce"))?;
        // Without `qop`, a challenge offers only `auth`.
        if challenge.get("qop").is_some() && !challenge.offers("qop", "auth") {
            return Err(SaslError::new(
                "the server requires encryption or signatures by SASL, but this client does not \
                 support them; allow qop=auth on the server, and use TLS for encryption",
            ));
        }
        if !challenge.offers("algorithm", "md5-sess") {
            return Err(SaslError::new(
                "the server does not offer the algorithm md5-sess for DIGEST-MD5, and this client \
                 supports no other",
            ));
        }

        let is_utf8 = challenge.offers("charset", "utf-8");
        let realm = challenge.get("realm").unwrap_or(SERVER.as_bytes());
        let realm = String::from_utf8_lossy(realm);
        let exchange = Exchange {
            user: &self.mechanism.user,
            realm: &realm,
            password: self.mechanism.password.expose(),
            authzid: None,
            nonce,
            cnonce: self.cnonce.as_bytes(),
            uri: self.mechanism.uri.as_bytes(),
        };
        let response = exchange.response();
        let proof = exchange.proof();

        let mut out = Vec::new();
        if is_utf8 {
            out.extend_from_slice(b"charset=utf-8,");
        }
        let user = quoted(&encoded(&self.mechanism.user, is_utf8));
        let realm = quoted(&encoded(&realm, is_utf8));
        let uri = quoted(self.mechanism.uri.as_bytes());
        for (name, value) in [("username=", user), ("realm=", realm), ("nonce=", quoted(nonce))] {
            out.extend_from_slice(name.as_bytes());
            out.extend_from_slice(&value);
            out.push(b',');
        }

        let cnonce = &self.cnonce;
        let rest = format!("nc=00000001,cnonce=\"{cnonce}\",maxbuf={MAXBUF},qop=auth,");
        out.extend_from_slice(rest.as_bytes());
        out.extend_from_slice(b"digest-uri=");
        out.extend_from_slice(&uri);
        out.extend_from_slice(format!(",response={response}").as_bytes());
        Ok((out, proof))
    }
}

impl fmt::Debug for Conversation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Conversation").field("who", &self.mechanism).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conversation(mechanism: DigestMd5, cnonce: &str) -> Conversation {
        Conversation { mechanism, cnonce: cnonce.to_owned(), phase: Phase::Opening }
    }

    fn sent(step: SaslStep) -> String {
        match step {
            SaslStep::Send(token) => String::from_utf8(token).unwrap(),
            SaslStep::Done => panic!("done too early"),
        }
    }

    /// Repeats the example of RFC 2831, section 4.
    #[test]
    fn login_matches_the_example_of_rfc_2831() {
        let chris = DigestMd5::new("chris", "secret").digest_uri("imap/elwood.innosoft.com");
        let mut talk = conversation(chris, "OA6MHXh6VqTrRk");
        assert_eq!(talk.open().unwrap(), b"");
        let challenge = b"realm=\"elwood.innosoft.com\",nonce=\"OA6MG9tEQGm2hh\",qop=\"auth\",\
            algorithm=md5-sess,charset=utf-8";
        let response = sent(talk.answer(Some(challenge)).unwrap());
        for part in [
            "charset=utf-8,username=\"chris\",realm=\"elwood.innosoft.com\"",
            "nonce=\"OA6MG9tEQGm2hh\",nc=00000001,cnonce=\"OA6MHXh6VqTrRk\"",
            "digest-uri=\"imap/elwood.innosoft.com\"",
            "response=d388dad90d4bbd760a152321f2143af7",
            "qop=auth",
        ] {
            assert!(response.contains(part), "{response}");
        }
        let proof = b"rspauth=ea40f60335c427b5527b84dbabcdfffd";
        assert_eq!(talk.answer(Some(proof)).unwrap(), SaslStep::Done);
        assert!(talk.answer(Some(proof)).is_err());
    }

    #[test]
    fn server_without_a_valid_proof_is_refused() {
        let mut talk = conversation(DigestMd5::new("bob", "secret"), "c");
        let challenge = b"nonce=\"n\",algorithm=md5-sess";
        talk.answer(Some(challenge)).unwrap();
        let error = talk.answer(Some(b"rspauth=ea40f60335c427b5527b84dbabcdfffd")).unwrap_err();
        assert!(error.to_string().contains("did not prove that it knows the password"));
    }

    #[test]
    fn reply_without_a_token_is_no_proof() {
        let mut talk = conversation(DigestMd5::new("bob", "secret"), "c");
        talk.answer(Some(b"nonce=n,algorithm=md5-sess")).unwrap();
        assert!(talk.answer(None).is_err());
    }

    #[test]
    fn each_byte_of_a_proof_is_compared() {
        let proof = [b'0'; 32];
        for index in 0..proof.len() {
            let mut wrong = proof;
            wrong[index] = b'1';
            assert!(!is_equal(&wrong, &proof), "{index}");
        }
    }

    /// The proof is that of the example of RFC 2831.
    #[test]
    fn proof_of_another_length_is_refused() {
        const PROOF: &str = "ea40f60335c427b5527b84dbabcdfffd";

        for proof in [PROOF, "", &PROOF[..31], &format!("{PROOF}0")] {
            let chris = DigestMd5::new("chris", "secret").digest_uri("imap/elwood.innosoft.com");
            let mut talk = conversation(chris, "OA6MHXh6VqTrRk");
            let challenge = b"realm=elwood.innosoft.com,nonce=OA6MG9tEQGm2hh,algorithm=md5-sess";
            talk.answer(Some(challenge)).unwrap();

            let step = talk.answer(Some(format!("rspauth=\"{proof}\"").as_bytes()));
            assert_eq!(step.is_ok(), proof == PROOF, "{proof:?}");
        }
    }

    #[test]
    fn unsupported_challenges_are_refused() {
        for challenge in [
            None,
            Some(&b""[..]),
            Some(b"algorithm=md5-sess"),
            Some(b"nonce=\"\",algorithm=md5-sess"),
            Some(b"nonce=\"n\""),
            Some(b"nonce=\"n\",algorithm=md5-sess,qop=\"auth-conf\""),
        ] {
            let mut talk = conversation(DigestMd5::new("bob", "secret"), "c");
            assert!(talk.answer(challenge).is_err(), "{challenge:?}");
        }
    }

    #[test]
    fn non_ascii_user_name_is_sent_as_utf_8() {
        let mut talk = conversation(DigestMd5::new("J\u{fc}rgen", "\u{3c0}"), "c");
        let challenge = "realm=\"zk-sasl-md5\",nonce=\"n\",qop=\"auth\",charset=utf-8,\
            algorithm=md5-sess";
        let response = sent(talk.answer(Some(challenge.as_bytes())).unwrap());
        assert!(response.contains("username=\"J\u{fc}rgen\""), "{response}");
    }

    #[test]
    fn password_is_never_printed() {
        let talk = conversation(DigestMd5::new("bob", "tell-nobody"), "c");
        assert!(!format!("{talk:?}").contains("tell-nobody"));
    }
}
