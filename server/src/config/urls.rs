//! Parsing of `http://host:port` URLs in flags.

use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use littleraft_input::{is_host, split_list};

use super::ConfigError;

/// Returns the only URL in a flag.
pub(crate) fn single_url<'a>(flag: &'static str, urls: &'a str) -> Result<&'a str, ConfigError> {
    let [url] = url_list(flag, urls)?[..] else {
        let urls = urls.into();
        return Err(ConfigError::SeveralUrls { flag, urls });
    };
    authority(flag, url)?;
    Ok(url)
}

/// Returns the URLs in a flag value, or an error if the value contains no URL.
pub(super) fn url_list<'a>(flag: &'static str, text: &'a str) -> Result<Vec<&'a str>, ConfigError> {
    let urls: Vec<&str> = split_list(text).collect();
    if urls.is_empty() { Err(ConfigError::BadUrl { flag, url: text.into() }) } else { Ok(urls) }
}

/// An address on which the server listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// A TCP port.
    Tcp(SocketAddr),
    /// A Unix domain socket.
    Unix(PathBuf),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// Returns the path of a URL such as `unix:///run/etcd.sock`, and whether it uses TLS (`unixs://`).
pub(super) fn socket(url: &str) -> Option<(&str, bool)> {
    let (scheme, path) = url.trim().split_once("://")?;
    let is_tls = scheme == "unixs";
    (!path.is_empty() && (is_tls || scheme == "unix")).then_some((path, is_tls))
}

/// A parsed URL.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Url<'a> {
    pub(crate) is_tls: bool,
    /// The host and port, as `host:port`.
    pub(crate) authority: &'a str,
}

impl Url<'_> {
    pub(crate) fn host(&self) -> &str {
        let parts = self.authority.rsplit_once(':');
        parts.map_or(self.authority, |(host, _)| host)
    }
}

/// Parses a URL.
pub(crate) fn parse<'a>(flag: &'static str, url: &'a str) -> Result<Url<'a>, ConfigError> {
    let bad = || ConfigError::BadUrl { flag, url: url.into() };
    let (scheme, rest) = url.trim().split_once("://").ok_or_else(bad)?;
    let authority = rest.strip_suffix('/').unwrap_or(rest);
    let (host, port) = authority.rsplit_once(':').ok_or_else(bad)?;
    let valid = is_host(host) && port.parse::<u16>().is_ok();
    let scheme = scheme.to_ascii_lowercase();
    match &scheme[..] {
        "http" | "https" if valid => Ok(Url { is_tls: scheme == "https", authority }),
        _ => Err(bad()),
    }
}

/// Returns the `host:port` of a URL.
pub(crate) fn authority<'a>(flag: &'static str, url: &'a str) -> Result<&'a str, ConfigError> {
    Ok(parse(flag, url)?.authority)
}

/// Resolves a `host:port` to a socket address.
pub(super) fn resolve(flag: &'static str, address: &str) -> Result<SocketAddr, ConfigError> {
    let unresolved =
        |reason: String| ConfigError::Unresolved { flag, address: address.into(), reason };
    let found: Vec<SocketAddr> =
        address.to_socket_addrs().map_err(|error| unresolved(error.to_string()))?.collect();
    // Prefer IPv4, because most clients try it first.
    let first = found.iter().find(|address| address.is_ipv4()).or(found.first());
    first.copied().ok_or_else(|| unresolved("unknown host".into()))
}
