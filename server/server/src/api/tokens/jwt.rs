//! Tokens that are signed with the operator's keys. So other programs can check them, or make them.

use std::path::{Path, PathBuf};
use std::{fs, io};

use jsonwebtoken::errors::{ErrorKind, Result as Parsed};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, encode};
use rcgen::KeyPair;
use tonic::Status;

use super::{Claims, now};
use crate::config::JwtArgs;

/// The error of keys that can't be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JwtError {
    /// A file can't be read.
    #[error("--auth-token: can't read {}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: io::Error,
    },
    /// A file has no key for this method.
    #[error(
        "--auth-token: {} has no key for {method:?} ({reason}); give a PEM file, with a private key as \
         `openssl pkcs8 -topk8 -nodes` writes it",
        path.display()
    )]
    Key {
        /// The file.
        path: PathBuf,
        /// The method.
        method: Algorithm,
        /// The reason.
        reason: jsonwebtoken::errors::Error,
    },
    /// There is no key.
    #[error(
        "--auth-token has no key; give priv-key=FILE to sign tokens, or only pub-key=FILE to check those of others"
    )]
    NoKey,
    /// The keys don't belong together.
    #[error("--auth-token: the key in pub-key is not that of priv-key")]
    OtherKeys,
}

/// Signs tokens, and checks them.
pub struct Jwt {
    args: JwtArgs,
    /// It is missing if only others make tokens.
    signing: Option<EncodingKey>,
    checking: DecodingKey,
}

impl Jwt {
    /// Reads the keys.
    ///
    /// # Errors
    /// If one can't be used, or they don't belong together.
    pub fn new(args: JwtArgs) -> Result<Self, JwtError> {
        let method = args.sign_method;
        let (sign, check) = readers(method);
        let (private, public) = (args.private.as_deref(), args.public.as_deref());
        let signing = private.map(|path| key(path, method, sign)).transpose()?;
        let checking = match (private, public) {
            (Some(secret), _) if is_by_secret(method) => key(secret, method, check),
            (_, Some(public)) if !is_by_secret(method) => key(public, method, check),
            (Some(private), _) => key(private, method, |pem| check(&public_part(pem)?)),
            _ => Err(JwtError::NoKey),
        }?;
        let jwt = Self {
            args,
            signing,
            checking,
        };
        jwt.try_keys()?;
        Ok(jwt)
    }

    fn try_keys(&self) -> Result<(), JwtError> {
        let (Some(key), Some(path)) = (&self.signing, &self.args.private) else {
            return Ok(());
        };
        let claims = Claims::default();
        let token = encode(&self.header(), &claims, key).map_err(|reason| JwtError::Key {
            path: path.clone(),
            method: self.args.sign_method,
            reason,
        })?;
        match self.claims(&token) {
            Some(_) => Ok(()),
            None => Err(JwtError::OtherKeys),
        }
    }

    fn header(&self) -> Header {
        Header::new(self.args.sign_method)
    }

    pub(super) fn make(&self, claims: Claims) -> Result<String, Status> {
        // The text is etcd's.
        let only_checks = "auth: token signing attempted with verify-only key";
        let key = self.signing.as_ref();
        let key = key.ok_or_else(|| Status::unknown(only_checks))?;
        let exp = Some(now() + self.args.ttl.as_secs());
        let token = encode(&self.header(), &Claims { exp, ..claims }, key);
        token.map_err(|error| Status::internal(error.to_string()))
    }

    pub(super) fn claims(&self, token: &str) -> Option<Claims> {
        let mut validation = Validation::new(self.args.sign_method);
        // As in etcd, a token that somebody else makes may have no end, and may name a reader.
        validation.required_spec_claims.clear();
        validation.validate_aud = false;
        validation.validate_nbf = true;
        validation.leeway = 0;
        let decoded = decode(token, &self.checking, &validation).ok()?;
        Some(decoded.claims)
    }
}

type Reader<T> = fn(&[u8]) -> Parsed<T>;

/// Returns the functions that read keys for this method.
fn readers(method: Algorithm) -> (Reader<EncodingKey>, Reader<DecodingKey>) {
    use Algorithm::{ES256, ES384, EdDSA};
    match method {
        _ if is_by_secret(method) => (
            |secret| Ok(EncodingKey::from_secret(secret)),
            |secret| Ok(DecodingKey::from_secret(secret)),
        ),
        ES256 | ES384 => (EncodingKey::from_ec_pem, DecodingKey::from_ec_pem),
        EdDSA => (EncodingKey::from_ed_pem, DecodingKey::from_ed_pem),
        _ => (EncodingKey::from_rsa_pem, DecodingKey::from_rsa_pem),
    }
}

/// Returns whether whoever checks a token can also make one.
fn is_by_secret(method: Algorithm) -> bool {
    use Algorithm::{HS256, HS384, HS512};
    [HS256, HS384, HS512].contains(&method)
}

fn key<T>(
    path: &Path,
    method: Algorithm,
    read: impl Fn(&[u8]) -> Parsed<T>,
) -> Result<T, JwtError> {
    let path = path.to_owned();
    match fs::read(&path) {
        Err(reason) => Err(JwtError::File { path, reason }),
        Ok(bytes) => read(&bytes).map_err(|reason| JwtError::Key {
            path,
            method,
            reason,
        }),
    }
}

/// Returns the public key that belongs to a private one. Both are PEM text.
fn public_part(private: &[u8]) -> Parsed<Vec<u8>> {
    let pair = KeyPair::from_pem(&String::from_utf8_lossy(private));
    let pair = pair.map_err(|_| ErrorKind::InvalidKeyFormat)?;
    Ok(pair.public_key_pem().into())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::api::Tokens;
    use crate::command::{Auth, Caller, User};

    impl Tokens {
        fn caller(&self, auth: &Auth, token: &str) -> Option<Caller> {
            let Self::Jwt(jwt) = self else { return None };
            jwt.claims(token)?.caller(auth)
        }
    }

    fn auth() -> Auth {
        Auth {
            users: vec![User {
                name: "ann".into(),
                since: 3,
                ..User::default()
            }],
            revision: 7,
            ..Auth::default()
        }
    }

    fn file(name: &str, text: &str) -> PathBuf {
        let file = format!("little-raft-jwt-{}-{name}", std::process::id());
        let path = std::env::temp_dir().join(file);
        fs::write(&path, text).expect("it is writable");
        path
    }

    fn args(method: Algorithm, private: Option<&PathBuf>, public: Option<&PathBuf>) -> JwtArgs {
        JwtArgs {
            sign_method: method,
            private: private.cloned(),
            public: public.cloned(),
            ttl: Duration::from_secs(300),
        }
    }

    #[test]
    fn who_has_the_public_key_knows_the_tokens_of_who_has_the_private_one() {
        let [one, other] = [(); 2].map(|()| KeyPair::generate().expect("it is random"));
        let private = file("private", &one.serialize_pem());
        let public = file("public", &one.public_key_pem());
        let others = file("other", &other.public_key_pem());
        let tokens = |private, public| {
            let jwt = Jwt::new(args(Algorithm::ES256, private, public));
            jwt.map(|jwt| Tokens::Jwt(jwt.into()))
        };
        let signs = tokens(Some(&private), None).expect("it has a key");
        let checks = tokens(None, Some(&public)).expect("it has a key");
        let foreign = tokens(None, Some(&others)).expect("it has a key");
        let token = signs.make(&auth(), "ann").expect("it can sign");
        for knows in [&signs, &checks] {
            let caller = knows.caller(&auth(), &token).expect("it counts");
            assert_eq!((&caller.user[..], caller.auth_revision), ("ann", 7));
        }
        assert!(foreign.caller(&auth(), &token).is_none());
        let refused = checks.make(&auth(), "ann").expect_err("it can't sign");
        assert!(refused.message().contains("verify-only"), "{refused}");
        // Since then, ann has another password.
        let mut later = auth();
        later.users[0].since = 8;
        assert!(signs.caller(&later, &token).is_none());
        for (private, public, text) in [
            (Some(&private), Some(&others), "is not that of priv-key"),
            (Some(&public), None, "has no key for ES256"),
            (None, None, "give priv-key=FILE"),
        ] {
            let error = tokens(private, public).err().expect("it can't be used");
            assert!(error.to_string().contains(text), "{error}");
        }
        for path in [private, public, others] {
            fs::remove_file(path).expect("it is there");
        }
    }

    /// Tokens of etcd's form, whoever makes them, and how long they count.
    #[test]
    fn a_token_counts_until_its_end() {
        let secret = file("secret", "secret");
        let jwt = Jwt::new(args(Algorithm::HS256, Some(&secret), None));
        let jwt = Tokens::Jwt(jwt.expect("it has a key").into());
        fs::remove_file(secret).expect("it is there");
        let now = now();
        for (claims, counts) in [
            (
                serde_json::json!({"username": "ann", "revision": 8, "exp": now + 60}),
                true,
            ),
            (
                serde_json::json!({"username": "ann", "revision": 8, "aud": "etcd"}),
                true,
            ),
            (
                serde_json::json!({"username": "ann", "revision": 8, "exp": now - 1}),
                false,
            ),
            (
                serde_json::json!({"username": "ann", "revision": 8, "nbf": now + 60}),
                false,
            ),
            (
                serde_json::json!({"username": "ann", "revision": 3, "exp": now + 60}),
                false,
            ),
            (
                serde_json::json!({"username": "ann", "exp": now + 60}),
                false,
            ),
            (
                serde_json::json!({"username": "eve", "revision": 8, "exp": now + 60}),
                false,
            ),
        ] {
            for (method, counts) in [(Algorithm::HS256, counts), (Algorithm::HS512, false)] {
                let key = EncodingKey::from_secret(b"secret");
                let token = encode(&Header::new(method), &claims, &key).expect("it can be signed");
                let caller = jwt.caller(&auth(), &token);
                assert_eq!(caller.is_some(), counts, "{method:?} {claims}");
            }
        }
    }
}
