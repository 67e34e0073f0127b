//! Simple tokens. Each member signs its own tokens with a key that never leaves its data directory.
//!
//! The public key is published through the Raft log, so any member can verify a token even after
//! the member that issued it has failed. Tokens cannot be forged from a backup or from the log,
//! because neither contains the private key.

use std::collections::HashMap;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use bytes::Bytes;
use jsonwebtoken::{
    Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, decode_header, encode,
};
use littleraft::membership::ReplicaId;
use parking_lot::Mutex;
use rcgen::{KeyPair, PKCS_ED25519};

use super::{Claims, now};
use crate::data_dir::{self, DirError};

/// Issues this member's simple tokens and verifies those of all members.
pub struct Simple {
    id: ReplicaId,
    key: KeyPair,
    /// The lifetime of a token, which each use on this member extends.
    ttl: Duration,
    cache: Mutex<HashMap<String, CachedToken>>,
}

/// A token that was recently used on this member. Its signature is verified only once, because
/// verification is slower than a read.
#[derive(Clone)]
struct CachedToken {
    claims: Claims,
    /// The member that signed the token.
    member: u64,
    /// The issuing member's public key at the time of verification.
    key: Bytes,
    last_used: Instant,
}

impl Simple {
    /// Loads the signing key of member `id` from its data directory, generating one if necessary.
    /// A token is valid for `ttl` after it was issued, or after its last use on this process.
    ///
    /// # Errors
    ///
    /// Returns an error if the key file cannot be read or written.
    pub fn open(id: ReplicaId, dir: &Path, ttl: Duration) -> Result<Self, DirError> {
        let path = data_dir::token_key_file(dir);
        let key = read_or_generate(&path).map_err(|source| DirError::Io { path, source })?;
        let cache = Mutex::default();
        Ok(Self { id, key, ttl, cache })
    }

    /// Returns the public key that verifies this member's tokens.
    pub(super) fn public_key(&self) -> Bytes {
        Bytes::copy_from_slice(self.key.public_key_raw())
    }

    pub(super) fn issue(&self, claims: Claims) -> String {
        let header = Header { kid: Some(self.id.0.to_string()), ..Header::new(Algorithm::EdDSA) };
        let claims = Claims { iat: Some(now()), ..claims };
        let key = EncodingKey::from_ed_der(self.key.serialized_der());
        encode(&header, &claims, &key).expect("key should have been validated at startup")
    }

    /// Returns a token's claims, or `None` if it is invalid or expired. `key_of` returns a member's
    /// public key.
    pub(super) fn claims(
        &self,
        token: &str,
        key_of: impl Fn(u64) -> Option<Bytes>,
    ) -> Option<Claims> {
        match self.refresh_cached(token) {
            Some(cached) => (key_of(cached.member)? == cached.key).then_some(cached.claims),
            None => self.verify_and_cache(token, key_of),
        }
    }

    /// Refreshes a recently used token. Returns `None` if the token is not in the cache.
    fn refresh_cached(&self, token: &str) -> Option<CachedToken> {
        let mut cache = self.cache.lock();
        let cached = cache.get_mut(token).filter(|cached| self.is_recent(cached))?;
        cached.last_used = Instant::now();
        Some(cached.clone())
    }

    /// Verifies a token's signature and age, and caches it.
    fn verify_and_cache(
        &self,
        token: &str,
        key_of: impl Fn(u64) -> Option<Bytes>,
    ) -> Option<Claims> {
        let member = decode_header(token).ok()?.kid?.parse().ok()?;
        let key = key_of(member)?;
        let mut validation = Validation::new(Algorithm::EdDSA);
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        let checked = decode::<Claims>(token, &DecodingKey::from_ed_der(&key), &validation);
        let claims = checked.ok()?.claims;
        if claims.iat?.saturating_add(self.ttl.as_secs()) < now() {
            return None;
        }
        let cached = CachedToken { claims: claims.clone(), member, key, last_used: Instant::now() };
        let mut cache = self.cache.lock();
        cache.retain(|_, cached| self.is_recent(cached));
        cache.insert(token.to_owned(), cached);
        Some(claims)
    }

    fn is_recent(&self, cached: &CachedToken) -> bool {
        cached.last_used.elapsed() < self.ttl
    }
}

/// Reads the signing key from a file. A missing or corrupt key is replaced with a new one. The only
/// consequence is that users must log in again.
fn read_or_generate(path: &Path) -> io::Result<KeyPair> {
    let pem = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let pem = String::from_utf8_lossy(&pem);
    match KeyPair::from_pkcs8_pem_and_sign_algo(&pem, &PKCS_ED25519) {
        Ok(key) => return Ok(key),
        Err(_) if pem.is_empty() => {}
        Err(error) => tracing::warn!(%error, path = %path.display(), "replacing the token key"),
    }
    let key = KeyPair::generate_for(&PKCS_ED25519).map_err(io::Error::other)?;
    data_dir::write(path, &key.serialize_pem())?;
    Ok(key)
}
