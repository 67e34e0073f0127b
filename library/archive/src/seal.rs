//! The object encoding: compression, optional encryption and a checksum. See `FORMAT.md` for the
//! layout.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::{fmt, fs};

use bytes::Bytes;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};

use crate::error::{ArchiveError, Result};

const PLAIN: &[u8; 5] = b"LRA8p";
const ENCRYPTED: &[u8; 5] = b"LRA8e";
const SALT_BYTES: usize = 32;
const KEY_BYTES_MIN: usize = 32;
/// The size limit of a decompressed object, which prevents unbounded allocation. A segment holds a
/// few MiB plus one command.
const DECOMPRESSED_BYTES_MAX: u64 = 1 << 30;
/// The fastest standard zstd level, which limits CPU usage on the leader.
const LEVEL: i32 = 1;

const NEEDS_KEY: &str = "the archive is encrypted; pass its key with --archive-key-file";
const WRONG_KEY: &str = "the archive is encrypted with another key, or has been tampered with; \
    pass the original key, or use a new prefix in the archive URL for the new key";
const HAS_NO_KEY: &str =
    "the archive is not encrypted; omit the key, or use a new prefix for an encrypted archive";

/// The secret key that encrypts an archive.
#[derive(Clone)]
pub struct Key(Arc<[u8]>);

impl Key {
    /// Reads a key from a file that contains at least 32 random bytes or characters, such as the
    /// output of `openssl rand -hex 32`. Leading and trailing whitespace is ignored.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or is too short.
    pub fn read(path: impl AsRef<Path>) -> Result<Self> {
        let unusable = |reason| ArchiveError::KeyFile {
            path: path.as_ref().into(),
            reason,
        };
        let secret = fs::read(&path).map_err(|error| unusable(error.to_string()))?;
        let too_short = "the key has fewer than 32 bytes; generate one with `openssl rand -hex 32`";
        Self::new(secret.trim_ascii()).ok_or_else(|| unusable(too_short.into()))
    }

    /// Creates a key from at least 32 random bytes. Returns `None` if `secret` is shorter.
    pub fn new(secret: &[u8]) -> Option<Self> {
        (secret.len() >= KEY_BYTES_MIN).then(|| Self(secret.into()))
    }

    /// Derives the key for one object. Each key is used only once, so the nonce can be constant.
    /// The object's name is part of the derivation, which prevents substituting one object for
    /// another.
    fn for_object(&self, salt: &[u8], name: &str) -> (LessSafeKey, Nonce) {
        let secret = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let info = [ENCRYPTED, name.as_bytes()];
        let key = secret.expand(&info, &CHACHA20_POLY1305);
        let key = UnboundKey::from(key.expect("key length should be within the HKDF limit"));
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12]))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

pub(crate) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| io::Error::other("cannot obtain random bytes"))?;
    Ok(bytes)
}

pub(crate) fn seal(key: Option<&Key>, name: &str, content: &[u8]) -> io::Result<Bytes> {
    let mut compressed = zstd::bulk::compress(content, LEVEL)?;
    let mut object = match key {
        None => [PLAIN, &compressed[..]].concat(),
        Some(key) => {
            let salt = random::<SALT_BYTES>()?;
            let (key, nonce) = key.for_object(&salt, name);
            let sealed = key.seal_in_place_append_tag(nonce, Aad::empty(), &mut compressed);
            sealed.map_err(|_| io::Error::other("object is too large to encrypt"))?;
            [ENCRYPTED, &salt[..], &compressed].concat()
        }
    };
    object.extend(checksum(name, &object));
    Ok(object.into())
}

pub(crate) fn unseal(key: Option<&Key>, name: &str, object: &[u8]) -> Result<Bytes> {
    let corrupt = |what| ArchiveError::corrupt(name, what);
    let intact = object
        .split_last_chunk()
        .filter(|(rest, sum)| checksum(name, rest) == **sum);
    let (rest, _) = intact.ok_or_else(|| corrupt("is corrupt: checksum mismatch"))?;
    let decompressed = match (rest.split_first_chunk(), key) {
        (Some((PLAIN, compressed)), None) => decompress(compressed),
        (Some((ENCRYPTED, sealed)), Some(key)) => {
            decompress(&decrypt(key, name, sealed).ok_or(ArchiveError::KeyMismatch(WRONG_KEY))?)
        }
        (Some((ENCRYPTED, _)), None) => return Err(ArchiveError::KeyMismatch(NEEDS_KEY)),
        // Reject unencrypted objects if a key is set. Otherwise, anyone with write access to the
        // store could forge objects.
        (Some((PLAIN, _)), Some(_)) => return Err(ArchiveError::KeyMismatch(HAS_NO_KEY)),
        _ => return Err(ArchiveError::unreadable(name, "unknown format")),
    };
    decompressed.map_err(|error| ArchiveError::unreadable(name, error))
}

fn decrypt(key: &Key, name: &str, sealed: &[u8]) -> Option<Vec<u8>> {
    let (salt, encrypted) = sealed.split_at_checked(SALT_BYTES)?;
    let (key, nonce) = key.for_object(salt, name);
    let mut compressed = encrypted.to_vec();
    let length = key
        .open_in_place(nonce, Aad::empty(), &mut compressed)
        .ok()?
        .len();
    compressed.truncate(length);
    Some(compressed)
}

fn decompress(compressed: &[u8]) -> io::Result<Bytes> {
    let mut content = Vec::new();
    let mut decompressed = zstd::Decoder::with_buffer(compressed)?.take(DECOMPRESSED_BYTES_MAX);
    decompressed.read_to_end(&mut content)?;
    Ok(content.into())
}

fn checksum(name: &str, bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(name.as_bytes()), bytes).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT: &[u8] = b"a secret that is too short to be packed";

    #[test]
    fn bit_flips_truncation_and_renaming_are_detected() {
        for key in [None, Key::new(&[1; 32])] {
            let open = |name, object: &[u8]| unseal(key.as_ref(), name, object);
            let object = seal(key.as_ref(), "name", CONTENT).expect("sealing should succeed");
            assert_eq!(
                open("name", &object).expect("object should be intact"),
                CONTENT
            );
            assert!(open("other", &object).is_err());
            for bit in 0..object.len() * 8 {
                let mut corrupt = object.to_vec();
                corrupt[bit / 8] ^= 1 << (bit % 8);
                let found = open("name", &corrupt);
                assert!(matches!(found, Err(ArchiveError::Corrupt { .. })), "{bit}");
                assert!(open("name", &object[..bit / 8]).is_err(), "{bit}");
            }
        }
    }

    #[test]
    fn object_of_another_version_is_not_reported_as_corrupt() {
        for content in [&b"LRA9p...."[..], b"LRA2p...."] {
            let object = [content, &checksum("name", content)].concat();
            let result = unseal(None, "name", &object);
            assert!(matches!(result, Err(ArchiveError::Unreadable { .. })));
        }
    }

    #[test]
    fn decryption_requires_matching_key_and_name() {
        let key = Key::new(&[1; 32]);
        let other = Key::new(&[2; 32]);
        let object = seal(key.as_ref(), "name", CONTENT).expect("sealing should succeed");
        let plain = seal(None, "name", CONTENT).expect("sealing should succeed");
        let reveals_secret = |object: &[u8]| object.windows(6).any(|window| window == b"secret");
        assert!(reveals_secret(&plain) && !reveals_secret(&object));
        let rest = &object[..object.len() - 4];
        let moved = [rest, &checksum("other", rest)].concat();
        for (key, name, object, expected) in [
            (None, "name", &object[..], NEEDS_KEY),
            (other.as_ref(), "name", &object, WRONG_KEY),
            (key.as_ref(), "other", &moved, WRONG_KEY),
            (key.as_ref(), "name", &plain, HAS_NO_KEY),
        ] {
            let rejected = unseal(key, name, object).expect_err(expected);
            assert_eq!(rejected.to_string(), expected);
        }
    }
}
