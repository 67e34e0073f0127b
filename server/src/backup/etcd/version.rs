//! Key versions in etcd's `key` bucket.
//!
//! An entry's key is its revision: the main revision, `_` and the sub-revision, as big-endian
//! integers, followed by `t` for a tombstone. The value is the `KeyValue` message that clients
//! receive.

use std::io;

use littleraft_api::mvccpb::KeyValue;
use prost::Message;

use super::corrupt;
use crate::store::{Record, Revision};

const DELETION: u8 = b't';

/// Encodes a revision in the format that etcd uses for key versions and compaction revisions.
pub fn encode_revision(revision: Revision) -> Vec<u8> {
    let mut key = revision.main.to_be_bytes().to_vec();
    key.push(b'_');
    key.extend_from_slice(&u64::from(revision.sub).to_be_bytes());
    key
}

/// Decodes a revision, and returns it with a flag that indicates whether the entry is a tombstone.
pub fn decode_revision(key: &[u8]) -> io::Result<(Revision, bool)> {
    let decode = || {
        let (main, rest) = key.split_first_chunk()?;
        let (sub, end) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        let revision = Revision {
            main: i64::from_be_bytes(*main),
            sub: u64::from_be_bytes(*sub).try_into().ok()?,
        };
        let is_deletion = end == [DELETION];
        (revision.main >= 0 && (is_deletion || end.is_empty())).then_some((revision, is_deletion))
    };
    decode().ok_or_else(|| corrupt(format!("invalid revision: {}", key.escape_ascii())))
}

/// Encodes a version.
pub fn encode(revision: Revision, record: Record) -> (Vec<u8>, Vec<u8>) {
    let mut key = encode_revision(revision);
    let value = if record.is_tombstone() {
        key.push(DELETION);
        KeyValue { key: record.key, ..KeyValue::default() }
    } else {
        record.into_key_value(revision)
    };
    (key, value.encode_to_vec())
}

/// Decodes a key version. No record is returned for an empty entry, which etcdutl writes to mark a
/// revision bump.
pub fn decode(key: &[u8], value: &[u8]) -> io::Result<(Revision, Option<Record>)> {
    let (revision, is_deletion) = decode_revision(key)?;
    if value.is_empty() {
        return Ok((revision, None));
    }
    let invalid = || corrupt(format!("invalid record at revision {revision}"));
    // Decode from a slice so that the data is copied. Sharing the buffer would keep the whole page
    // in memory.
    let version = KeyValue::decode(value).map_err(|_| invalid())?;
    let valid_range = 1..=revision.main;
    let is_valid_put =
        valid_range.contains(&version.create_revision) && valid_range.contains(&version.version);
    let is_valid = !version.key.is_empty() && (is_deletion || is_valid_put);
    if !is_valid {
        return Err(invalid());
    }
    let record = if is_deletion {
        Record::tombstone(version.key)
    } else {
        Record {
            key: version.key,
            value: version.value,
            create: version.create_revision,
            version: version.version,
            lease: version.lease,
        }
    };
    Ok((revision, Some(record)))
}
