//! Address normalization and comparison. All functions take `host:port` strings.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

/// Normalizes an address: converts it to lowercase, compresses IPv6 addresses, and removes a
/// trailing dot from the host and leading zeros from the port. Member IDs are derived from the
/// result, so the normalization must never change or depend on DNS.
pub(super) fn normalize(address: &str) -> String {
    if let Ok(literal) = address.parse::<SocketAddr>() {
        return literal.to_string();
    }
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    match port.parse::<u16>() {
        Ok(port) => format!("{host}:{port}"),
        Err(_) => address.into(),
    }
}

/// Returns whether two addresses are equivalent on every host.
pub(crate) fn is_same(a: &str, other: &str) -> bool {
    let canonical = |address| match normalize(address) {
        normalized if normalized.starts_with("localhost:") => {
            normalized.replacen("localhost", "127.0.0.1", 1)
        }
        normalized => normalized,
    };
    canonical(a) == canonical(other)
}

/// Returns whether two addresses resolve to the same endpoint on this host. May perform a DNS
/// lookup.
pub(crate) fn is_same_endpoint(a: &str, other: &str) -> bool {
    is_same(a, other) || {
        let resolved = resolve_all(a);
        resolve_all(other).iter().any(|endpoint| resolved.contains(endpoint))
    }
}

fn resolve_all(address: &str) -> Vec<(IpAddr, u16)> {
    let found = address.to_socket_addrs().into_iter().flatten();
    found.map(|found| (found.ip().to_canonical(), found.port())).collect()
}
