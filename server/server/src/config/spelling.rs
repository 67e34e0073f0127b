//! The spellings of one address. All functions take a `host:port`.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

/// Returns the usual spelling of an address: small letters, the short form of IPv6, no dot at the end of a name, and no zeros before
/// the port. Ids are made from it, so it never changes, and never depends on a name server.
pub(super) fn usual(address: &str) -> String {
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

/// Returns whether two addresses are the same on every machine.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    let meant = |address| match usual(address) {
        usual if usual.starts_with("localhost:") => usual.replacen("localhost", "127.0.0.1", 1),
        usual => usual,
    };
    meant(one) == meant(other)
}

/// Returns whether two addresses lead from this machine to the same place. It may ask a name server.
pub(crate) fn is_same_place(one: &str, other: &str) -> bool {
    is_same(one, other) || {
        let ours = places(one);
        places(other).iter().any(|place| ours.contains(place))
    }
}

fn places(address: &str) -> Vec<(IpAddr, u16)> {
    let found = address.to_socket_addrs().into_iter().flatten();
    found
        .map(|found| (found.ip().to_canonical(), found.port()))
        .collect()
}
