//! The store's data other than keys: member attributes, leases, users and roles.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use prost::Message;

use crate::command::{Auth, Lease, MemberAttributes, StoredRegistry};

/// The name and client URLs of each member, by member ID. As in etcd, each member publishes its own
/// attributes at startup.
pub type Attributes = BTreeMap<u64, MemberAttributes>;

/// The store's data other than keys. Cloning is cheap, because the contents are shared.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Registry {
    /// The members' attributes.
    pub members: Arc<Attributes>,
    /// The users, roles and permissions.
    pub auth: Arc<Auth>,
    /// The leases by ID.
    pub leases: OrdMap<i64, Lease>,
}

impl Registry {
    /// Encodes the registry, followed by its CRC-32C.
    pub fn encode(&self) -> Vec<u8> {
        let stored = StoredRegistry {
            members: self.members.values().cloned().collect(),
            leases: self.leases.values().copied().collect(),
            auth: Some(Auth::clone(&self.auth)),
        };
        let mut stored = stored.encode_to_vec();
        let checksum = crc32c::crc32c(&stored);
        stored.extend_from_slice(&checksum.to_le_bytes());
        stored
    }

    /// Decodes the output of [`encode`](Self::encode). Returns `None` if the checksum does not
    /// match.
    ///
    /// # Errors
    ///
    /// Fails if the input is intact but cannot be decoded, which is not corruption.
    pub fn decode(stored: &[u8]) -> Result<Option<Self>, prost::DecodeError> {
        let body = match stored.split_last_chunk() {
            Some((body, checksum)) if crc32c::crc32c(body).to_le_bytes() == *checksum => body,
            _ => return Ok(None),
        };
        let StoredRegistry { members, leases, auth } = StoredRegistry::decode(body)?;
        let members: Attributes = members.into_iter().map(|member| (member.id, member)).collect();
        Ok(Some(Self {
            members: members.into(),
            auth: auth.unwrap_or_default().into(),
            leases: leases.into_iter().map(|lease| (lease.id, lease)).collect(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_detects_any_bit_flip() {
        let member = |id: u64| MemberAttributes {
            id,
            name: format!("m{id}"),
            client_urls: vec![format!("http://127.0.0.1:{id}")],
            ..MemberAttributes::default()
        };
        let members: Attributes = [(1, member(1)), (7, member(7))].into();
        let id = -5;
        let ttl = 60;
        let registry = Registry {
            members: members.into(),
            auth: Auth { revision: 3, ..Auth::default() }.into(),
            leases: [(id, Lease { id, ttl, granted: 9, remaining: 30 })].into_iter().collect(),
        };
        let stored = registry.encode();
        assert_eq!(Registry::decode(&stored), Ok(Some(registry)));
        for bit in 0..stored.len() * 8 {
            let mut corrupt = stored.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Registry::decode(&corrupt), Ok(None), "bit {bit}");
        }
    }

    #[test]
    fn intact_but_undecodable_registry_is_not_corruption() {
        let truncated_field = [0x0a];
        let checksum = crc32c::crc32c(&truncated_field).to_le_bytes();
        assert!(Registry::decode(&[&truncated_field[..], &checksum].concat()).is_err());
    }
}
