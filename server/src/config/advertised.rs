//! The URLs advertised to clients.

use std::net::{IpAddr, UdpSocket};

use super::InitialMember;
use super::urls::Url;

/// Returns the client URL to advertise. As in etcd, a wildcard listen address is replaced by the
/// host of the peer URL. If that host is a loopback or wildcard address, the address of the
/// interface with the default route is used instead.
pub(super) fn url(listen_url: Url<'_>, own: &InitialMember) -> String {
    let scheme = if listen_url.is_tls { "https" } else { "http" };
    let (host, port) = split_host_port(listen_url.authority);
    if !is_wildcard(host) {
        return format!("{scheme}://{host}:{port}");
    }
    let (peer_host, _) = split_host_port(&own.peer_address);
    let peer_host = if is_wildcard(peer_host) { "localhost" } else { peer_host };
    let host = if is_loopback(peer_host) {
        outbound_ip().unwrap_or_else(|| peer_host.into())
    } else {
        peer_host.into()
    };
    format!("{scheme}://{host}:{port}")
}

fn split_host_port(authority: &str) -> (&str, &str) {
    authority.rsplit_once(':').unwrap_or((authority, ""))
}

/// Returns whether `host` is a loopback name or address.
pub(crate) fn is_loopback(host: &str) -> bool {
    let is_localhost = host.eq_ignore_ascii_case("localhost");
    literal(host).map_or(is_localhost, |address| address.is_loopback())
}

fn is_wildcard(host: &str) -> bool {
    literal(host).is_some_and(|address| address.is_unspecified())
}

fn literal(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Returns the source address that this host uses for outgoing traffic.
fn outbound_ip() -> Option<String> {
    let socket = UdpSocket::bind(("0.0.0.0", 0)).ok()?;
    // Connecting a UDP socket selects a route without sending anything. 192.0.2.1 is reserved for
    // documentation (RFC 5737).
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
    fn wildcard_address_is_never_advertised() {
        let own = |peer_address: &str| InitialMember {
            id: replica_id(peer_address),
            name: "default".into(),
            peer_url: format!("http://{peer_address}"),
            peer_address: peer_address.into(),
            is_witness: false,
        };
        let remote = own("db1:2380");
        for (listen_url, published) in [
            ("http://0.0.0.0:2379", "http://db1:2379"),
            ("https://[::]:2379", "https://db1:2379"),
            ("https://[0::0]:2379", "https://db1:2379"),
            ("http://10.0.0.1:2379", "http://10.0.0.1:2379"),
        ] {
            let listen_url =
                parse("--listen-client-urls", listen_url).expect("URL should be valid");
            assert_eq!(url(listen_url, &remote), published);
        }
        let wildcard =
            parse("--listen-client-urls", "http://0.0.0.0:2379").expect("URL should be valid");
        for peer_address in ["localhost:2380", "0.0.0.0:2380"] {
            let url = url(wildcard, &own(peer_address));
            assert!(!url.contains("0.0.0.0") && url.ends_with(":2379"), "{url}");
        }
    }
}
