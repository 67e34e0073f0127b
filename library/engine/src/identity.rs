//! Cluster ids and address normalization.

use std::net::SocketAddr;

use bytes::BytesMut;
use littleraft_core::{Codec, Identity, Member};

/// Returns the cluster id, a hash of the token and the initial members. Addresses are normalized
/// first, so that every replica computes the same id.
pub fn cluster_id(token: &str, initial_members: &[Member]) -> u64 {
    hash(token, &normalized(initial_members))
}

/// Returns a hash of the cluster token, with which replicas compare their tokens.
pub fn token_hash(token: &str) -> u64 {
    cluster_id(token, &[])
}

/// Returns whether the cluster identified by `recorded` was bootstrapped with this token and these
/// members. Different spellings of the same address are treated as equal.
pub fn is_bootstrapped_by(recorded: &Identity, token: &str, initial_members: &[Member]) -> bool {
    let known = &recorded.initial_members;
    let is_of_token = cluster_id(token, known) == recorded.cluster;
    is_of_token && normalized(known) == normalized(initial_members)
}

/// Returns the members sorted by id, with normalized addresses.
fn normalized(members: &[Member]) -> Vec<Member> {
    let mut members = members.to_vec();
    members.sort_by_key(|member| member.id);
    for member in &mut members {
        member.address = canonical_address(&member.address);
    }
    members
}

/// Returns the canonical form of a `host:port` address. Other addresses are returned unchanged.
pub fn canonical_address(address: &str) -> String {
    if let Ok(literal) = address.parse::<SocketAddr>() {
        return literal.to_string();
    }
    let Some((host, Ok(port))) = address
        .rsplit_once(':')
        .map(|(host, port)| (host, port.parse::<u16>()))
    else {
        return address.to_owned();
    };
    let host = host.strip_suffix('.').unwrap_or(host).to_lowercase();
    let host = if host == "localhost" {
        "127.0.0.1"
    } else {
        &host
    };
    format!("{host}:{port}")
}

fn hash(token: &str, initial_members: &[Member]) -> u64 {
    let mut initial_members: Vec<&Member> = initial_members.iter().collect();
    initial_members.sort_by_key(|member| member.id);
    let mut bytes = BytesMut::new();
    token.to_owned().encode(&mut bytes);
    for member in initial_members {
        member.id.encode(&mut bytes);
        member.address.encode(&mut bytes);
        if member.witness {
            true.encode(&mut bytes);
        }
    }
    // FNV-1a is simple and stable, and sufficient for an id that only guards against
    // misconfiguration.
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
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
    fn bootstrap_check_ignores_address_spelling() {
        let members = |address: &str| [Member::voter(1, "One:1"), Member::voter(2, address)];
        let before = members("localhost:2");
        let recorded = Identity {
            cluster: cluster_id("token", &before),
            replica: 1.into(),
            directory_id: 1,
            incarnation: 1,
            initial_members: before.to_vec(),
        };
        assert!(is_bootstrapped_by(
            &recorded,
            "token",
            &members("127.0.0.1:2")
        ));
        assert!(!is_bootstrapped_by(
            &recorded,
            "token",
            &members("127.0.0.1:3")
        ));
        assert!(!is_bootstrapped_by(&recorded, "another", &before));
    }
}
