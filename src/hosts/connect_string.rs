//! Connect strings: `[scheme://]host:port,…/chroot`, parsed once.

use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::str::FromStr;

use crate::types::path::{InvalidPath, Path};

/// The port of a server if its address contains no port.
const DEFAULT_PORT: u16 = 2181;

/// The protocol of the connections to a server.
///
/// ```
/// use znode::{ConnectString, Scheme};
///
/// let hosts: ConnectString = "tls://zk1:2281,zk2:2281".parse()?;
/// assert_eq!([0, 1].map(|i| hosts.hosts()[i].scheme()), [Scheme::Tls, Scheme::Tls]);
/// assert_eq!(Scheme::Tls.to_string(), "tls");
/// # Ok::<(), znode::InvalidConnectString>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[non_exhaustive]
pub enum Scheme {
    /// Unencrypted, to the `clientPort` of the server.
    #[default]
    Tcp,
    /// Encrypted by TLS from the first byte, to the `secureClientPort` of the server.
    Tls,
}

impl Scheme {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "tcp" => Some(Self::Tcp),
            "tls" => Some(Self::Tls),
            _ => None,
        }
    }
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Tls => "tls",
        })
    }
}

/// The address of a server: its host name or IP address, its port, and the protocol of the
/// connections to it.
///
/// ```
/// use znode::{HostPort, Scheme};
///
/// let host = HostPort::new("zk1", 2281).with_scheme(Scheme::Tls);
/// assert_eq!((host.host(), host.port(), host.scheme()), ("zk1", 2281, Scheme::Tls));
/// let resolved = host.at("[::1]:2281".parse()?);
/// assert_eq!((resolved.host(), resolved.configured_name()), ("::1", "zk1"));
/// # Ok::<(), std::net::AddrParseError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    host: String,
    port: u16,
    scheme: Scheme,
    /// The host name that was resolved, if `host` is one of its IP addresses.
    name: Option<String>,
}

impl HostPort {
    /// Creates the address of a server from its host name or IP address, for connections without
    /// TLS. An IPv6 address is given without brackets.
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into(), port, scheme: Scheme::Tcp, name: None }
    }

    /// Returns the same server with another protocol.
    #[must_use]
    pub fn with_scheme(self, scheme: Scheme) -> Self {
        Self { scheme, ..self }
    }

    /// Returns the same server with the IP address and the port of `address`. The IP address must
    /// be one of those to which the server's host name was resolved. The server's certificate is
    /// still checked against the host name.
    #[must_use]
    pub fn at(&self, address: SocketAddr) -> Self {
        Self {
            host: address.ip().to_string(),
            port: address.port(),
            scheme: self.scheme,
            name: Some(self.configured_name().to_owned()),
        }
    }

    /// Returns the protocol of the connections to this server.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// Returns the host name or IP address that the user has configured. The server's certificate
    /// must be valid for this name or address. If this `HostPort` was returned by [`at`](Self::at),
    /// it also has a resolved IP address, which [`host`](Self::host) returns.
    pub fn configured_name(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.host)
    }

    /// Returns the host name or IP address to which the client connects. An IPv6 address is
    /// returned without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port.
    pub fn port(&self) -> u16 {
        self.port
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.scheme != Scheme::Tcp {
            write!(f, "{}://", self.scheme)?;
        }
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// A parsed connect string: a list of servers, and the chroot of the client.
///
/// The text has the form `host:port,host:port/chroot`. The default port is 2181. The chroot is the
/// node below which the client works, and can be left out. Write an IPv6 address in brackets:
/// `[::1]:2181`.
///
/// A scheme can precede the name of a server: `tcp://`, which is the default, or `tls://`. For
/// `tls://`, the client needs the option `ConnectOptions::tls` (feature `tls`), or a custom
/// connector that supports TLS. A scheme also applies to all servers after it, until another scheme
/// follows. So if only the first server has the scheme `tls://`, the connections to the others are
/// encrypted, too.
///
/// ```
/// let ensemble: znode::ConnectString = "zk1,zk2:2182,[::1]:2183/billing".parse()?;
/// assert_eq!(ensemble.hosts().len(), 3);
/// assert_eq!(ensemble.hosts()[0].port(), 2181);
/// assert_eq!(ensemble.chroot().as_str(), "/billing");
///
/// let secure: znode::ConnectString = "tls://zk1:2281,tcp://zk2:2181/billing".parse()?;
/// assert_eq!(secure.hosts()[0].scheme(), znode::Scheme::Tls);
/// # Ok::<(), znode::InvalidConnectString>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectString {
    hosts: Vec<HostPort>,
    chroot: Path,
}

impl ConnectString {
    /// Returns the servers in the order in which they were written. There is at least one.
    pub fn hosts(&self) -> &[HostPort] {
        &self.hosts
    }

    /// Returns a connect string with other servers and the same chroot. `hosts` must not be empty.
    pub(crate) fn at(&self, hosts: Vec<HostPort>) -> Self {
        Self { hosts, chroot: self.chroot.clone() }
    }

    /// Returns the chroot, the path that the client puts in front of all its paths. It is `/` if
    /// the connect string has none.
    pub fn chroot(&self) -> &Path {
        &self.chroot
    }
}

/// The reason why a connect string is invalid.
///
/// ```
/// use znode::{ConnectString, InvalidConnectString};
///
/// let parse = |text: &str| text.parse::<ConnectString>();
/// assert!(matches!(parse("/app"), Err(InvalidConnectString::NoHost(_))));
/// assert!(matches!(parse("zk1:high"), Err(InvalidConnectString::Port { .. })));
/// assert!(matches!(parse("zk1/a//b"), Err(InvalidConnectString::Chroot(_))));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidConnectString {
    /// There is no host before the chroot.
    #[error("{0:?} contains no host; expected host[:port][,host[:port]…][/chroot]")]
    NoHost(String),
    /// The scheme before `://` is unknown.
    #[error("the scheme {scheme:?} of {host:?} is unknown; expected tcp or tls")]
    Scheme {
        /// The server together with its scheme, as the connect string contains it.
        host: String,
        /// The text that was found in place of the scheme.
        scheme: String,
    },
    /// An item between commas is not a host.
    #[error("{0:?} is not a valid server; expected host, host:port or [ipv6]:port")]
    Host(String),
    /// The text after a colon is not a port.
    #[error("the port {port:?} of {host:?} is invalid; expected 1 to 65535")]
    Port {
        /// The host name or address before the colon.
        host: String,
        /// The text that was found in place of the port.
        port: String,
    },
    /// The text cannot be parsed, and contains `@`. The part before the `@` may be a password, so
    /// the error does not contain the text.
    #[error(
        "the text contains '@'; expected host[:port][,host[:port]…][/chroot]; pass \
         credentials to ConnectOptions::auth"
    )]
    Credentials,
    /// The text after the hosts is not a path.
    #[error("chroot: {0}")]
    Chroot(#[source] InvalidPath),
    /// The chroot is a valid path, but has text that was hardly meant to belong to it.
    #[doc(hidden)]
    #[error("the chroot {0:?} {1}; if the node really has this name, use with_chroot")]
    MistypedChroot(String, &'static str),
}

impl FromStr for ConnectString {
    type Err = InvalidConnectString;

    fn from_str(text: &str) -> Result<Self, InvalidConnectString> {
        Self::parse(text).map_err(|error| match text.contains('@') {
            true => InvalidConnectString::Credentials,
            false => error,
        })
    }
}

impl ConnectString {
    fn parse(text: &str) -> Result<Self, InvalidConnectString> {
        // The text of files and environment variables may begin with a byte order mark and end with
        // a line break.
        let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        let (hosts, chroot) = match chroot_at(text) {
            Some(at) => text.split_at(at),
            None => (text, "/"),
        };
        // Java ignores a slash that follows the hosts, and one at the end of the chroot.
        let chroot = match chroot.strip_suffix('/') {
            None => chroot,
            Some("") => "/",
            Some(shorter) => shorter,
        };
        if let Some(mistake) = mistake_in_chroot(chroot) {
            return Err(InvalidConnectString::MistypedChroot(chroot.to_owned(), mistake));
        }
        let chroot = Path::parse(chroot).map_err(InvalidConnectString::Chroot)?;
        let mut scheme = Scheme::Tcp;
        let hosts = hosts
            .split(',')
            .map(str::trim)
            .filter(|host| !host.is_empty())
            .map(|host| parse_server(host, &mut scheme))
            .collect::<Result<Vec<_>, _>>()?;
        if hosts.is_empty() {
            return Err(InvalidConnectString::NoHost(text.to_owned()));
        }
        Ok(Self { hosts, chroot })
    }
}

impl fmt::Display for ConnectString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut before = Scheme::Tcp;
        for (i, host) in self.hosts.iter().enumerate() {
            let comma = if i == 0 { "" } else { "," };
            let plain = if host.scheme < before { "tcp://" } else { "" };
            write!(f, "{comma}{plain}{host}")?;
            before = host.scheme;
        }
        if self.chroot.is_root() { Ok(()) } else { write!(f, "{}", self.chroot) }
    }
}

/// Returns the position where the chroot begins: the first slash that is not part of `://`.
fn chroot_at(text: &str) -> Option<usize> {
    let mut from = 0;
    loop {
        let at = from + text[from..].find('/')?;
        if !(text[..at].ends_with(':') && text[at..].starts_with("//")) {
            return Some(at);
        }
        from = at + "//".len();
    }
}

/// Returns what is wrong with a chroot that would separate a client from the others, and from their
/// locks. It is refused and not corrected, because running programs may use it.
fn mistake_in_chroot(chroot: &str) -> Option<&'static str> {
    if chroot.ends_with(|c: char| c.is_whitespace() || c == ',') || chroot.contains(" #") {
        return Some("ends with a space, a comma or a comment; remove that");
    }
    let (first, rest) = chroot.split_once(',')?;
    let is_server = |item: &str| {
        let (host, path) = item.split_at(chroot_at(item).unwrap_or(item.len()));
        let is_repeated = path.trim_end_matches('/') == first.trim_end().trim_end_matches('/');
        (is_repeated || host.contains(':')) && parse_server(host, &mut Scheme::Tcp).is_ok()
    };
    let mistake = "contains a server; write the chroot once, after the last server";
    rest.split(',').map(str::trim).any(is_server).then_some(mistake)
}

/// Parses one server of a connect string. A server without a scheme gets `scheme`, the one of the
/// server before it. A server with a scheme replaces `scheme`.
fn parse_server(text: &str, scheme: &mut Scheme) -> Result<HostPort, InvalidConnectString> {
    let mut host = text;
    if let Some((named, rest)) = text.split_once("://") {
        let unknown = || {
            let (host, scheme) = (text.to_owned(), named.to_owned());
            InvalidConnectString::Scheme { host, scheme }
        };
        *scheme = Scheme::parse(named).ok_or_else(unknown)?;
        host = rest;
    }
    Ok(parse_host(host)?.with_scheme(*scheme))
}

pub(crate) fn parse_host(text: &str) -> Result<HostPort, InvalidConnectString> {
    let invalid = || InvalidConnectString::Host(text.to_owned());
    let (host, port) = if let Some(rest) = text.strip_prefix('[') {
        let (host, rest) = rest.split_once(']').ok_or_else(invalid)?;
        match rest.strip_prefix(':') {
            Some(port) => (host, Some(port)),
            None if rest.is_empty() => (host, None),
            None => return Err(invalid()),
        }
    } else {
        match text.split_once(':') {
            Some((_, rest)) if rest.contains(':') => split_ipv6(text),
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        }
    };
    let legal = |c: char| c.is_ascii_alphanumeric() || "-._:%".contains(c);
    if host.is_empty() || !host.chars().all(legal) {
        return Err(invalid());
    }
    let port = match port {
        None => DEFAULT_PORT,
        Some(port) => match port.parse() {
            Ok(number) if number != 0 => number,
            _ => {
                let (host, port) = (host.to_owned(), port.to_owned());
                return Err(InvalidConnectString::Port { host, port });
            }
        },
    };
    Ok(HostPort::new(host, port))
}

/// Splits an IPv6 address without brackets from its port, as Apache's client does: the last colon
/// separates the port if the text before it is an address.
fn split_ipv6(text: &str) -> (&str, Option<&str>) {
    let is_address = |host: &str| {
        let address = host.split_once('%').map_or(host, |(address, _zone)| address);
        address.parse::<Ipv6Addr>().is_ok()
    };
    match text.rsplit_once(':') {
        Some((host, port)) if is_address(host) && port.parse::<NonZeroU16>().is_ok() => {
            (host, Some(port))
        }
        _ => (text, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ConnectString, InvalidConnectString> {
        text.parse()
    }

    #[test]
    fn hosts_ports_and_chroot_are_parsed() {
        let parsed = parse("a:1, b ,[::1]:3,fe80::1/x/y/").unwrap();
        let hosts: Vec<String> = parsed.hosts().iter().map(ToString::to_string).collect();
        assert_eq!(hosts, ["a:1", "b:2181", "[::1]:3", "[fe80::1]:2181"]);
        assert_eq!(parsed.chroot().as_str(), "/x/y");
        assert_eq!(parsed.to_string(), "a:1,b:2181,[::1]:3,[fe80::1]:2181/x/y");
    }

    #[test]
    fn port_after_an_ipv6_address_without_brackets_is_parsed() {
        for (text, host, port) in [
            ("2001:db8::1:2182", "2001:db8::1", 2182),
            ("1:2:3:4:5:6:7:8:2182", "1:2:3:4:5:6:7:8", 2182),
            ("fe80::1%eth0:2182", "fe80::1%eth0", 2182),
            ("1:2:3:4:5:6:7:8", "1:2:3:4:5:6:7:8", 2181),
            ("2001:db8::1:beef", "2001:db8::1:beef", 2181),
            ("::1", "::1", 2181),
        ] {
            assert_eq!(parse(text).unwrap().hosts(), [HostPort::new(host, port)], "{text}");
        }
    }

    #[test]
    fn line_end_after_a_connect_string_is_ignored() {
        for text in
            ["zk1:2181/app\n", "zk1:2181/app\r\n", "\u{feff}zk1:2181/app", "zk1:2181/app/\n"]
        {
            assert_eq!(parse(text), parse("zk1:2181/app"), "{text:?}");
        }
        assert_eq!(parse("zk1:2181\n"), parse("zk1:2181"));
    }

    #[test]
    fn error_does_not_contain_the_password_from_a_connect_string() {
        for text in ["zk://user:secret@zk1/x", "user:secret@zk1:2181", "user:sec/secret@zk1"] {
            let error = parse(text).unwrap_err();
            assert_eq!(error, InvalidConnectString::Credentials);
            assert!(!error.to_string().contains("sec"), "{error}");
        }
        assert_eq!(parse("zk1/team@home").unwrap().chroot().as_str(), "/team@home");
    }

    #[test]
    fn slashes_after_a_scheme_are_not_parsed_as_the_chroot() {
        let text = "a:1,tls://[::1]:3,c:4,tcp://b/x/y";
        let parsed = parse(text).unwrap();
        let schemes: Vec<_> = parsed.hosts().iter().map(HostPort::scheme).collect();
        assert_eq!(schemes, [Scheme::Tcp, Scheme::Tls, Scheme::Tls, Scheme::Tcp]);
        assert_eq!(parsed.chroot().as_str(), "/x/y");
        assert_eq!(parsed.to_string(), "a:1,tls://[::1]:3,tls://c:4,tcp://b:2181/x/y");
        assert_eq!(parse(&parsed.to_string()), Ok(parsed));
        assert_eq!(parse("tls://a").unwrap().chroot().as_str(), "/");
        assert!(matches!(parse("http://a:1"), Err(InvalidConnectString::Scheme { .. })));
        assert!(matches!(parse("tls://"), Err(InvalidConnectString::Host(_))));
        assert!(parse("tls://tls://a").is_err());
    }

    #[test]
    fn resolved_address_of_a_server_keeps_the_configured_host_name() {
        let name = HostPort::new("zk.example", 2281).with_scheme(Scheme::Tls);
        let at = name.at("10.0.0.1:2281".parse().unwrap());
        assert_eq!((at.host(), at.scheme()), ("10.0.0.1", Scheme::Tls));
        assert_eq!(at.configured_name(), "zk.example");
        assert_eq!(at.to_string(), "tls://10.0.0.1:2281");
    }

    #[test]
    fn error_says_what_is_invalid_in_a_connect_string() {
        assert!(matches!(parse(""), Err(InvalidConnectString::NoHost(_))));
        assert!(matches!(parse("/chroot"), Err(InvalidConnectString::NoHost(_))));
        assert!(matches!(parse("a:0"), Err(InvalidConnectString::Port { .. })));
        assert!(matches!(parse("a:65536"), Err(InvalidConnectString::Port { .. })));
        assert!(matches!(parse("a:b"), Err(InvalidConnectString::Port { .. })));
        assert!(matches!(parse("[::1"), Err(InvalidConnectString::Host(_))));
        assert!(matches!(parse("a b:1"), Err(InvalidConnectString::Host(_))));
        assert!(matches!(parse("a:1//x"), Err(InvalidConnectString::Chroot(_))));
    }
}
