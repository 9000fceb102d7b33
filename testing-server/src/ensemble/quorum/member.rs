//! The description of one server in the configuration of its ensemble.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// A member of an ensemble. Its text format is that of a `server.N` line in ZooKeeper's
/// configuration: `host:port:port[:role][;[host:]port[;[host:]port]]`. The first two ports are for
/// the other members. The port after the first semicolon is for clients without TLS, and the port
/// after the second semicolon is for clients with TLS.
///
/// ```
/// use znode_testing::{Member, Role};
///
/// let member: Member = "zk1:2888:3888:observer;2181".parse().unwrap();
/// assert_eq!(member.role, Role::Observer);
/// assert_eq!(member.addresses[0].election_port, 3888);
/// assert_eq!(member.to_string(), "zk1:2888:3888:observer;0.0.0.0:2181");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The addresses at which other members connect to this member. There is at least one address.
    pub addresses: Vec<MemberAddress>,
    /// Whether the member votes.
    pub role: Role,
    /// The address for clients without TLS, as `(host, port)`. It is `None` if the text contains no
    /// such address. The port may then be set elsewhere, such as with `clientPort`.
    pub client: Option<(String, u16)>,
    /// The address for clients with TLS, as `(host, port)`.
    pub secure_client: Option<(String, u16)>,
}

/// An address at which other members connect to a member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberAddress {
    /// A host name or an IP address. IPv6 addresses are written without brackets.
    pub host: String,
    /// The port to which learners connect while this member leads.
    pub quorum_port: u16,
    /// The port for messages during leader elections.
    pub election_port: u16,
}

/// The role of a member in its ensemble.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    /// The member votes in leader elections and on transactions.
    Participant,
    /// The member follows the leader and serves clients, but does not vote.
    Observer,
}

/// The reason why a text cannot be parsed as a [`Member`] or a [`Role`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidMember(String);

impl Member {
    /// Returns whether the member votes.
    pub(crate) fn votes(&self) -> bool {
        self.role == Role::Participant
    }
}

impl FromStr for Member {
    type Err = InvalidMember;

    fn from_str(text: &str) -> Result<Self, InvalidMember> {
        // Apache's servers ignore empty parts at the end, as in `h:1:2;`.
        let text = text.trim_end_matches(';');
        let mut parts = text.split(';');
        let (addresses, role) = parse_addresses(parts.next().unwrap_or_default())?;

        // The first address for clients may be empty if a second one follows, as in `h:1:2;;3`.
        let has_secure = text.matches(';').count() > 1;
        let client = parts.next().filter(|text| !(text.is_empty() && has_secure));
        let client = client.map(client_address).transpose()?;
        let secure_client = parts.next().map(client_address).transpose()?;
        if parts.next().is_some() {
            return Err(invalid());
        }

        Ok(Self { addresses, role, client, secure_client })
    }
}

/// Parses the addresses for other members, which `|` separates, and the role that they name.
fn parse_addresses(text: &str) -> Result<(Vec<MemberAddress>, Role), InvalidMember> {
    let mut addresses = Vec::new();
    let mut role = None;

    for address in text.trim_end_matches('|').split('|') {
        let (host, rest) = split_host(address.trim_end_matches(':'))?;
        let fields: Vec<&str> = rest.split(':').collect();
        let (quorum, election, named_role) = match fields[..] {
            [quorum, election] => (quorum, election, None),
            [quorum, election, role] => (quorum, election, Some(role.trim().parse()?)),
            _ => return Err(invalid()),
        };

        let quorum_port = port(quorum)?;
        let election_port = port(election)?;
        if quorum_port == election_port {
            let why = "the quorum port and the election port must be different";
            return Err(InvalidMember(why.to_owned()));
        }
        if named_role.is_some() && role.is_some() && named_role != role {
            let why = "all addresses of a server must have the same role";
            return Err(InvalidMember(why.to_owned()));
        }

        role = named_role.or(role);
        addresses.push(MemberAddress { host: host.to_owned(), quorum_port, election_port });
    }
    Ok((addresses, role.unwrap_or(Role::Participant)))
}

/// Splits `host:rest` at the colon after the host. An IPv6 address must be in brackets.
pub(crate) fn split_host(text: &str) -> Result<(&str, &str), InvalidMember> {
    let split = match text.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once("]:"),
        None => text.split_once(':'),
    };
    split.filter(|(host, _)| is_host(host)).ok_or_else(invalid)
}

/// Returns whether a text can be used as a host. Whitespace, control characters and backslashes are
/// refused, because another server would read them differently in a configuration file.
fn is_host(text: &str) -> bool {
    let is_odd = |c: char| c.is_whitespace() || c.is_control() || c == '\\';
    !text.is_empty() && !text.contains(is_odd)
}

/// Parses `port` or `host:port`. If there is no host, the result is `0.0.0.0`, which means all
/// addresses of the machine.
fn client_address(text: &str) -> Result<(String, u16), InvalidMember> {
    let text = text.trim_end_matches(':');
    if let Ok(port) = text.parse() {
        return Ok(("0.0.0.0".to_owned(), port));
    }

    let (host, rest) = split_host(text)?;
    Ok((host.to_owned(), port(rest)?))
}

fn port(text: &str) -> Result<u16, InvalidMember> {
    text.parse().map_err(|_| invalid())
}

/// Returns the host on which a server listens for clients without TLS. `line` is the host in the
/// `server.N` line of the server, and `set` is the host that `clientPortAddress` sets.
///
/// A line that has only a port means all addresses. It does not say whether the administrator wants
/// to lift the restriction that `clientPortAddress` sets, so the restriction stays.
pub(crate) fn client_host<'a>(line: &'a str, set: Option<&'a str>) -> &'a str {
    if is_any_address(line) { set.unwrap_or(line) } else { line }
}

/// Returns whether a host means all addresses of the machine, as `0.0.0.0` does.
pub(crate) fn is_any_address(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    address.is_ok_and(|address| address.to_canonical().is_unspecified())
}

fn invalid() -> InvalidMember {
    let format = "host:port:port[:participant|:observer][;[host:]port[;[host:]port]]";
    InvalidMember(format!("a member must be {format}"))
}

impl FromStr for Role {
    type Err = InvalidMember;

    fn from_str(text: &str) -> Result<Self, InvalidMember> {
        match text.to_ascii_lowercase().as_str() {
            "participant" => Ok(Self::Participant),
            "observer" => Ok(Self::Observer),
            _ => Err(InvalidMember(format!(
                "the role must be participant or observer, not {text:?}"
            ))),
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Participant => "participant",
            Self::Observer => "observer",
        })
    }
}

/// Formats the member as in the node `/zookeeper/config`.
impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, address) in self.addresses.iter().enumerate() {
            let separator = if index == 0 { "" } else { "|" };
            let MemberAddress { host, quorum_port, election_port } = address;
            write!(f, "{separator}{}:{quorum_port}:{election_port}", Bracketed(host))?;
        }
        write!(f, ":{}", self.role)?;

        if let Some((host, port)) = &self.client {
            write!(f, ";{}:{port}", Bracketed(host))?;
        }
        if let Some((host, port)) = &self.secure_client {
            // The address with TLS is always the second one.
            if self.client.is_none() {
                f.write_str(";")?;
            }
            write!(f, ";{}:{port}", Bracketed(host))?;
        }
        Ok(())
    }
}

/// Formats a host that is followed by a port. An IPv6 address gets brackets.
pub(crate) struct Bracketed<'a>(pub(crate) &'a str);

impl fmt::Display for Bracketed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.contains(':') { write!(f, "[{}]", self.0) } else { f.write_str(self.0) }
    }
}

impl fmt::Display for InvalidMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for InvalidMember {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optional_fields_of_a_server_specification_can_be_omitted() {
        for (text, printed) in [
            ("h:1:2", "h:1:2:participant"),
            ("h:1:2:OBSERVER", "h:1:2:observer"),
            ("h:1:2;3", "h:1:2:participant;0.0.0.0:3"),
            ("h:1:2:participant;127.0.0.1:3", "h:1:2:participant;127.0.0.1:3"),
            ("h:1:2;3;s:4", "h:1:2:participant;0.0.0.0:3;s:4"),
            ("[::1]:1:2;[::2]:3", "[::1]:1:2:participant;[::2]:3"),
            ("h:1:2;;s:4", "h:1:2:participant;;s:4"),
            ("a:1:2|b:3:4", "a:1:2|b:3:4:participant"),
            ("a:1:2:observer|b:3:4", "a:1:2|b:3:4:observer"),
        ] {
            let member: Member = text.parse().unwrap();
            assert_eq!(member.to_string(), printed);
            assert_eq!(printed.parse::<Member>().unwrap(), member, "{printed}");
        }
    }

    #[test]
    fn server_line_with_only_a_client_port_does_not_lift_a_restriction() {
        for (line, set, used) in [
            ("0.0.0.0", Some("127.0.0.1"), "127.0.0.1"),
            ("::", Some("127.0.0.1"), "127.0.0.1"),
            ("::ffff:0.0.0.0", Some("zk1"), "zk1"),
            ("10.0.0.5", Some("127.0.0.1"), "10.0.0.5"),
            ("zk1", Some("127.0.0.1"), "zk1"),
            ("0.0.0.0", None, "0.0.0.0"),
            ("127.0.0.1", None, "127.0.0.1"),
        ] {
            assert_eq!(client_host(line, set), used, "{line} {set:?}");
        }
    }

    #[test]
    fn empty_fields_at_the_end_of_a_server_specification_are_ignored() {
        for text in ["h:1:2;", "h:1:2;;", "h:1:2:", "h:1:2|", "h:1:2:participant|;"] {
            assert_eq!(text.parse::<Member>().unwrap().to_string(), "h:1:2:participant", "{text}");
        }
        let member: Member = "h:1:2;3:;".parse().unwrap();
        assert_eq!(member.to_string(), "h:1:2:participant;0.0.0.0:3");
    }

    #[test]
    fn error_about_an_invalid_server_specification_describes_the_correct_format() {
        for text in [
            "",
            "h",
            "h:1",
            "h:1:2:3:4",
            "h:x:2",
            "h:1:70000",
            ":1:2",
            ";",
            "|",
            "h:1:2;;;4",
            "h:1:2;3;4;5",
            "[::1:1:2",
            "[::1]:",
            "h:1:2||a:1:2",
            "h\\n:1:2",
            "h\nserver.2=x:1:2",
            "h h:1:2",
        ] {
            let error = text.parse::<Member>().unwrap_err().to_string();
            assert!(error.contains("must be host:port:port"), "{text}: {error}");
        }
        let said = |text: &str| text.parse::<Member>().unwrap_err().to_string();
        assert!(said("h:1:1").contains("must be different"));
        assert!(said("h:1:2:leader").contains("must be participant or observer, not \"leader\""));
        assert!(said("a:1:2:observer|b:1:2:participant").contains("the same role"));
    }
}
