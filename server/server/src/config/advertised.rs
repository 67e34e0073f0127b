//! The URLs that are published to clients.

use std::net::{IpAddr, UdpSocket};

use super::InitialMember;
use super::urls::Url;

/// Returns the URL at which clients reach this server. One that listens on all addresses is reached where its peers reach it
/// or, if those are all on this machine, at the address from which this machine sends, as in etcd.
pub(super) fn url(listens: Url<'_>, own: &InitialMember) -> String {
    let scheme = if listens.is_tls { "https" } else { "http" };
    let (host, port) = halves(listens.authority);
    if !literal(host).is_some_and(|address| address.is_unspecified()) {
        return format!("{scheme}://{host}:{port}");
    }
    let (peer_host, _) = halves(&own.peer_address);
    let host = match is_loopback(peer_host) {
        true => sender().unwrap_or_else(|| peer_host.into()),
        false => peer_host.into(),
    };
    format!("{scheme}://{host}:{port}")
}

fn halves(authority: &str) -> (&str, &str) {
    authority.rsplit_once(':').unwrap_or((authority, ""))
}

/// Returns whether only this machine reaches itself at `host`.
pub(crate) fn is_loopback(host: &str) -> bool {
    let is_localhost = host.eq_ignore_ascii_case("localhost");
    literal(host).map_or(is_localhost, |address| address.is_loopback())
}

fn literal(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Returns the address from which this machine sends to others.
fn sender() -> Option<String> {
    let socket = UdpSocket::bind(("0.0.0.0", 0)).ok()?;
    // This sends nothing, but chooses the route. The address is reserved for documentation.
    socket.connect(("192.0.2.1", 9)).ok()?;
    let address = socket.local_addr().ok()?;
    Some(address.ip().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::replica_id;
    use crate::config::urls::parse;

    #[test]
    fn nobody_is_told_to_connect_to_all_addresses() {
        let own = |peer_address: &str| InitialMember {
            id: replica_id(peer_address),
            name: "default".into(),
            peer_url: format!("http://{peer_address}"),
            peer_address: peer_address.into(),
            is_witness: false,
        };
        let elsewhere = own("db1:2380");
        for (listens, published) in [
            ("http://0.0.0.0:2379", "http://db1:2379"),
            ("https://[::]:2379", "https://db1:2379"),
            ("https://[0::0]:2379", "https://db1:2379"),
            ("http://10.0.0.1:2379", "http://10.0.0.1:2379"),
        ] {
            let listens = parse("--listen-client-urls", listens).expect("it is a URL");
            assert_eq!(url(listens, &elsewhere), published);
        }
        let all = parse("--listen-client-urls", "http://0.0.0.0:2379").expect("it is a URL");
        let alone = url(all, &own("localhost:2380"));
        assert!(
            !alone.contains("0.0.0.0") && alone.ends_with(":2379"),
            "{alone}"
        );
    }
}
