//! The hashes with which replicas compare their settings, and address normalization.

use std::net::SocketAddr;

use littleraft_core::join::is_wildcard;
use littleraft_core::{Codec, Member, ReplicaId};
use littleraft_input::is_host_and_port;

/// Returns the hash of a cluster token.
pub fn token_hash(token: &str) -> u64 {
    hash(token.as_bytes())
}

/// Returns the hash of a token and the initial members. It does not depend on their order, or on
/// the spelling of their addresses. It omits the id of a sole member, which keeps its id when it
/// moves, but may derive another one from its new address after a disk loss.
pub fn settings_hash(token_hash: u64, initial_members: &[Member]) -> u64 {
    let id = |member: &Member| if initial_members.len() == 1 { ReplicaId(0) } else { member.id };
    hash_members(token_hash, initial_members.iter().map(|member| (id(member), member)))
}

/// Hashes a token and members, each of which counts with the given id.
pub(crate) fn hash_members<'a>(
    token_hash: u64,
    members: impl IntoIterator<Item = (ReplicaId, &'a Member)>,
) -> u64 {
    let normalize =
        |(id, member): (_, &Member)| (id, canonical_address(&member.address), member.witness);
    let mut members: Vec<_> = members.into_iter().map(normalize).collect();
    members.sort();
    hash(&(token_hash, members).to_bytes())
}

/// Returns the hash of an address, which does not depend on its spelling.
pub(crate) fn address_hash(address: &str) -> u64 {
    hash(canonical_address(address).as_bytes())
}

pub(crate) fn address_hashes(members: &[Member]) -> Vec<u64> {
    members.iter().map(|member| address_hash(&member.address)).collect()
}

/// Returns whether no other host can reach `address`. A plain name, without a port or a domain, is
/// assumed to belong to an in-process transport.
pub(crate) fn is_local(address: &str) -> bool {
    match canonical_address(address).parse::<SocketAddr>() {
        Ok(literal) => literal.ip().is_loopback(),
        Err(_) => !address.contains([':', '.']),
    }
}

/// Returns whether two addresses are equal, except for their spelling.
pub(crate) fn is_same_address(one: &str, other: &str) -> bool {
    canonical_address(one) == canonical_address(other)
}

/// Returns the canonical form of a `host:port` address. Other addresses are returned unchanged.
pub(crate) fn canonical_address(address: &str) -> String {
    if let Ok(literal) = address.parse::<SocketAddr>() {
        return literal.to_string();
    }
    let Some((host, Ok(port))) =
        address.rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>()))
    else {
        return address.to_owned();
    };
    let host = host.strip_suffix('.').unwrap_or(host).to_lowercase();
    let host = if host == "localhost" { "127.0.0.1" } else { &host };
    format!("{host}:{port}")
}

fn hash(bytes: &[u8]) -> u64 {
    // FNV-1a is simple and stable, and sufficient for a hash that only guards against
    // misconfiguration.
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// The length above which an address is rejected, or ignored if it is from a peer.
pub(crate) const ADDRESS_BYTES_MAX: usize = 1024;

/// Returns whether an address from a peer can be used.
pub(crate) fn is_valid_address(address: &str) -> bool {
    (1..=ADDRESS_BYTES_MAX).contains(&address.len())
}

/// Returns whether peers can dial `address` over TCP. Apply this only to new addresses, because a
/// stored membership must always open.
pub fn is_tcp_address(address: &str) -> bool {
    is_host_and_port(address) && !is_wildcard(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_addresses_are_normalized() {
        for (one, other) in [
            ("Paris.example.com:7001", "paris.example.com.:07001"),
            ("localhost:7001", "127.0.0.1:7001"),
            ("[0:0:0:0:0:0:0:1]:7001", "[::1]:7001"),
        ] {
            assert_eq!(canonical_address(one), canonical_address(other));
        }
        for (one, other) in [("a:1", "a:2"), ("a:1", "b:1"), ("not a Host", "not a host")] {
            assert_ne!(canonical_address(one), canonical_address(other));
        }
    }

    #[test]
    fn loopback_and_plain_names_are_local() {
        for address in ["127.0.1.1:1", "LocalHost:1", "[::1]:1", "first"] {
            assert!(is_local(address), "{address}");
        }
        for address in ["10.0.0.1:1", "10.0.0.1", "first:1", "https://first"] {
            assert!(!is_local(address), "{address}");
        }
    }

    #[test]
    fn settings_hash_ignores_only_order_and_spelling() {
        let hash = |token, second| settings_hash(token, &[Member::voter(1, "One:1"), second]);
        let expected =
            settings_hash(7, &[Member::voter(2, "localhost:2"), Member::voter(1, "one:1")]);
        assert_eq!(hash(7, Member::voter(2, "127.0.0.1:2")), expected);
        assert_ne!(hash(8, Member::voter(2, "127.0.0.1:2")), expected);
        assert_ne!(hash(7, Member::voter(2, "127.0.0.1:3")), expected);
        assert_ne!(hash(7, Member::voter(3, "127.0.0.1:2")), expected);
        assert_ne!(hash(7, Member::witness(2, "127.0.0.1:2")), expected);
    }
}
