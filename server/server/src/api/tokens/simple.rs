//! Simple tokens. Each member signs its own, with a key that never leaves its data directory.
//!
//! A member publishes the public half of that key through the log. So all members can check its tokens, also after its death, and
//! nobody can make a token from a backup or from the log.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use bytes::Bytes;
use jsonwebtoken::{
    Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, decode_header, encode,
};
use little_raft::cluster::ReplicaId;
use rcgen::{KeyPair, PKCS_ED25519};

use super::{Claims, now};
use crate::data_dir::{self, DirError};

/// Makes the simple tokens of this member, and checks those of all members.
pub struct Simple {
    id: ReplicaId,
    key: KeyPair,
    /// The time for which a token counts after its last use.
    ttl: Duration,
    used: Mutex<HashMap<String, Used>>,
}

/// A token that was used here. Its signature is checked only once, because that takes longer than a read.
#[derive(Clone)]
struct Used {
    claims: Claims,
    /// The member that has signed it.
    member: u64,
    /// The public key that this member had then.
    key: Bytes,
    last: Instant,
}

impl Simple {
    /// Reads the key of the member `id` in its data directory, or makes one. Each token counts for the time `ttl` after its last use.
    ///
    /// # Errors
    /// If the file of the key can't be read or written.
    pub fn open(id: ReplicaId, dir: &Path, ttl: Duration) -> Result<Self, DirError> {
        let key = read_or_make(&data_dir::token_key_file(dir));
        let path = dir.into();
        let key = key.map_err(|source| DirError::Io { path, source })?;
        let used = Mutex::default();
        Ok(Self { id, key, ttl, used })
    }

    /// Returns the key that checks the tokens of this member.
    pub(super) fn public_key(&self) -> Bytes {
        Bytes::copy_from_slice(self.key.public_key_raw())
    }

    pub(super) fn make(&self, claims: Claims) -> String {
        let header = Header {
            kid: Some(self.id.0.to_string()),
            ..Header::new(Algorithm::EdDSA)
        };
        let claims = Claims {
            iat: Some(now()),
            ..claims
        };
        let key = EncodingKey::from_ed_der(self.key.serialized_der());
        encode(&header, &claims, &key).expect("the key was checked at the start")
    }

    /// Returns the content of a token, unless the token is wrong or too old. `key_of` returns the public key of a member.
    pub(super) fn claims(
        &self,
        token: &str,
        key_of: impl Fn(u64) -> Option<Bytes>,
    ) -> Option<Claims> {
        match self.use_again(token) {
            Some(used) => (key_of(used.member)? == used.key).then_some(used.claims),
            None => self.use_first(token, key_of),
        }
    }

    /// Notes the use of a token that was used here not long ago. Returns `None` for any other one.
    fn use_again(&self, token: &str) -> Option<Used> {
        let mut all = self.used();
        let used = all.get_mut(token).filter(|used| self.is_recent(used))?;
        used.last = Instant::now();
        Some(used.clone())
    }

    /// Checks the signature and the age of a token, and notes its use.
    fn use_first(&self, token: &str, key_of: impl Fn(u64) -> Option<Bytes>) -> Option<Claims> {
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
        let used = Used {
            claims: claims.clone(),
            member,
            key,
            last: Instant::now(),
        };
        let mut all = self.used();
        all.retain(|_, used| self.is_recent(used));
        all.insert(token.to_owned(), used);
        Some(claims)
    }

    fn is_recent(&self, used: &Used) -> bool {
        used.last.elapsed() < self.ttl
    }

    fn used(&self) -> MutexGuard<'_, HashMap<String, Used>> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the key in a file. A missing or damaged key is replaced: users only have to log in again.
fn read_or_make(path: &Path) -> io::Result<KeyPair> {
    let pem = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let pem = String::from_utf8_lossy(&pem);
    if let Ok(key) = KeyPair::from_pkcs8_pem_and_sign_algo(&pem, &PKCS_ED25519) {
        return Ok(key);
    }
    let key = KeyPair::generate_for(&PKCS_ED25519).map_err(io::Error::other)?;
    data_dir::write(path, &key.serialize_pem())?;
    Ok(key)
}
