//! JWTs signed with the operator's keys, so that other services can verify or issue them.

use std::path::{Path, PathBuf};
use std::{fs, io};

use jsonwebtoken::errors::{ErrorKind, Result as Parsed};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, encode};
use littleraft_input::pem;
use rcgen::KeyPair;
use tonic::Status;

use super::pkcs8::to_pkcs8;
use super::{Claims, now};
use crate::config::JwtArgs;

/// An error from loading the JWT keys.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JwtError {
    /// The file of a secret cannot be read.
    #[error("--auth-token: cannot read {}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: io::Error,
    },
    /// A PEM file is unreadable, or has no usable key.
    #[error("--auth-token: {0}")]
    Pem(#[from] pem::FileError),
    /// A file contains no valid key for the signing algorithm.
    #[error(
        "--auth-token: {} contains no valid {method:?} key ({reason}); use an unencrypted PEM file",
        path.display()
    )]
    Key {
        /// The file.
        path: PathBuf,
        /// The signing algorithm.
        method: Algorithm,
        /// The reason.
        reason: jsonwebtoken::errors::Error,
    },
    /// No key is configured.
    #[error(
        "--auth-token has no key; set priv-key=FILE to issue tokens, or only pub-key=FILE to \
         verify tokens issued elsewhere"
    )]
    NoKey,
    /// The public and private keys do not match.
    #[error("--auth-token: pub-key does not match priv-key")]
    KeyMismatch,
}

/// Signs and verifies JWTs.
pub struct Jwt {
    args: JwtArgs,
    /// `None` if this server only verifies tokens.
    signing: Option<EncodingKey>,
    verifying: DecodingKey,
}

impl Jwt {
    /// Loads the keys.
    ///
    /// # Errors
    ///
    /// Returns an error if a key is invalid or the keys do not match.
    pub fn new(args: JwtArgs) -> Result<Self, JwtError> {
        let method = args.sign_method;
        let (signing, verifying) = match (args.private.as_deref(), args.public.as_deref()) {
            (Some(secret), _) if is_hmac(method) => secret_keys(secret, method)?,
            (Some(private), public) => key_pair(private, public, method)?,
            (None, Some(public)) if !is_hmac(method) => (None, public_key(public, method)?),
            _ => return Err(JwtError::NoKey),
        };
        let jwt = Self { args, signing, verifying };
        jwt.check_key_pair()?;
        Ok(jwt)
    }

    fn check_key_pair(&self) -> Result<(), JwtError> {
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
            None => Err(JwtError::KeyMismatch),
        }
    }

    fn header(&self) -> Header {
        Header::new(self.args.sign_method)
    }

    pub(super) fn issue(&self, claims: Claims) -> Result<String, Status> {
        // Same message as etcd.
        let verify_only = "auth: token signing attempted with verify-only key";
        let key = self.signing.as_ref();
        let key = key.ok_or_else(|| Status::unknown(verify_only))?;
        let exp = Some(now() + self.args.ttl.as_secs());
        let token = encode(&self.header(), &Claims { exp, ..claims }, key);
        token.map_err(|error| Status::internal(error.to_string()))
    }

    pub(super) fn claims(&self, token: &str) -> Option<Claims> {
        let mut validation = Validation::new(self.args.sign_method);
        // As in etcd, an externally issued token may lack an expiry time and may have any audience.
        validation.required_spec_claims.clear();
        validation.validate_aud = false;
        validation.validate_nbf = true;
        validation.leeway = 0;
        let decoded = decode(token, &self.verifying, &validation).ok()?;
        Some(decoded.claims)
    }
}

/// The keys for signing, if there is one, and for verifying.
type Keys = (Option<EncodingKey>, DecodingKey);

/// Reads a secret. As in etcd, it is not text, so each byte of the file counts.
fn secret_keys(path: &Path, method: Algorithm) -> Result<Keys, JwtError> {
    let secret = fs::read(path).map_err(|reason| JwtError::File { path: path.into(), reason })?;
    let signing = EncodingKey::from_secret(&secret).map_err(invalid(path, method))?;
    let verifying = DecodingKey::from_secret(&secret).map_err(invalid(path, method))?;
    Ok((Some(signing), verifying))
}

/// Reads a private key, and the public key or derives it.
fn key_pair(private: &Path, public: Option<&Path>, method: Algorithm) -> Result<Keys, JwtError> {
    let invalid = invalid(private, method);
    let (sign, verify) = readers(method);
    let pkcs8 = to_pkcs8(&pem::key(private)?, method).map_err(&invalid)?;
    let signing = sign(pkcs8.as_bytes()).map_err(&invalid)?;
    let verifying = match public {
        Some(public) => public_key(public, method)?,
        None => public_part(&pkcs8).and_then(|pem| verify(pem.as_bytes())).map_err(&invalid)?,
    };
    Ok((Some(signing), verifying))
}

fn public_key(path: &Path, method: Algorithm) -> Result<DecodingKey, JwtError> {
    let (_, verify) = readers(method);
    verify(pem::text(path)?.as_bytes()).map_err(invalid(path, method))
}

fn invalid(path: &Path, method: Algorithm) -> impl Fn(jsonwebtoken::errors::Error) -> JwtError {
    move |reason| JwtError::Key { path: path.into(), method, reason }
}

type Reader<T> = fn(&[u8]) -> Parsed<T>;

fn readers(method: Algorithm) -> (Reader<EncodingKey>, Reader<DecodingKey>) {
    use Algorithm::{ES256, ES384, EdDSA};
    match method {
        ES256 | ES384 => (EncodingKey::from_ec_pem, DecodingKey::from_ec_pem),
        EdDSA => (EncodingKey::from_ed_pem, DecodingKey::from_ed_pem),
        _ => (EncodingKey::from_rsa_pem, rsa_public_key),
    }
}

/// Rejects a short key, which `jsonwebtoken` accepts although RFC 7518 forbids it.
fn rsa_public_key(pem: &[u8]) -> Parsed<DecodingKey> {
    let key = DecodingKey::from_rsa_pem(pem)?;
    let numbers = yasna::parse_der(key.try_get_as_bytes()?, |reader| {
        reader.collect_sequence_of(|number| number.read_bigint_bytes())
    });
    let numbers = numbers.map_err(|_| ErrorKind::InvalidKeyFormat)?;
    let (modulus, _) = numbers.first().ok_or(ErrorKind::InvalidKeyFormat)?;
    if modulus.len() < 2048 / 8 {
        return Err(ErrorKind::InvalidRsaKey("fewer than 2048 bits".into()).into());
    }
    Ok(key)
}

/// Returns whether the algorithm is symmetric, in which case anyone who can verify tokens can also
/// issue them.
fn is_hmac(method: Algorithm) -> bool {
    use Algorithm::{HS256, HS384, HS512};
    [HS256, HS384, HS512].contains(&method)
}

/// Derives the public key from a PKCS #8 private key. Both are PEM-encoded.
fn public_part(private: &str) -> Parsed<String> {
    let pair = KeyPair::from_pem(private).map_err(|_| ErrorKind::InvalidKeyFormat)?;
    Ok(pair.public_key_pem())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use littleraft_test_support::saved_forms;
    use tempfile::NamedTempFile;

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
            users: vec![User { name: "ann".into(), since: 3, ..User::default() }],
            revision: 7,
            ..Auth::default()
        }
    }

    fn file(text: impl AsRef<[u8]>) -> NamedTempFile {
        let file = NamedTempFile::new().expect("temp dir should be writable");
        fs::write(&file, text).expect("file should be writable");
        file
    }

    fn args(
        method: Algorithm,
        private: Option<&NamedTempFile>,
        public: Option<&NamedTempFile>,
    ) -> JwtArgs {
        JwtArgs {
            sign_method: method,
            private: private.map(|file| file.path().into()),
            public: public.map(|file| file.path().into()),
            ttl: Duration::from_secs(300),
        }
    }

    #[test]
    fn public_key_verifies_tokens_signed_with_private_key() {
        let generate = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
        let pair = generate().expect("key generation should succeed");
        let other = generate().expect("key generation should succeed");
        let private = file(pair.serialize_pem());
        let public = file(pair.public_key_pem());
        let other_public = file(other.public_key_pem());
        let tokens = |private, public| {
            let jwt = Jwt::new(args(Algorithm::ES256, private, public));
            jwt.map(|jwt| Tokens::Jwt(jwt.into()))
        };
        let signer = tokens(Some(&private), None).expect("key should be valid");
        let verifier = tokens(None, Some(&public)).expect("key should be valid");
        let foreign = tokens(None, Some(&other_public)).expect("key should be valid");
        let token = signer.issue(&auth(), "ann").expect("signing should succeed");
        for tokens in [&signer, &verifier] {
            let caller = tokens.caller(&auth(), &token).expect("token should be valid");
            assert_eq!((&caller.user[..], caller.auth_revision), ("ann", 7));
        }
        assert!(foreign.caller(&auth(), &token).is_none());
        let rejected =
            verifier.issue(&auth(), "ann").expect_err("signing should fail without a private key");
        assert!(rejected.message().contains("verify-only"), "{rejected}");
        // The user's password has changed since the token was issued.
        let mut later = auth();
        later.users[0].since = 8;
        assert!(signer.caller(&later, &token).is_none());
        for (private, public, text) in [
            (Some(&private), Some(&other_public), "does not match priv-key"),
            (Some(&public), None, "contains no private key"),
            (None, None, "set priv-key=FILE"),
        ] {
            let error = tokens(private, public).err().expect("keys should be rejected");
            assert!(error.to_string().contains(text), "{error}");
        }
    }

    #[test]
    fn keys_are_read_in_each_saved_form() {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
        let pair = pair.expect("key generation should succeed");
        let public = saved_forms(&pair.public_key_pem());
        for ((form, private), (_, public)) in saved_forms(&pair.serialize_pem()).iter().zip(public)
        {
            Jwt::new(args(Algorithm::ES256, Some(&file(private)), Some(&file(public))))
                .expect(form);
        }
    }

    #[test]
    fn public_key_may_have_empty_lines() {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
        let public = pair.expect("key generation should succeed").public_key_pem();
        let public = file(public.replace('\n', "\n\n"));
        Jwt::new(args(Algorithm::ES256, None, Some(&public))).expect("key should be valid");
    }

    #[test]
    fn empty_secret_is_rejected() {
        let jwt = Jwt::new(args(Algorithm::HS256, Some(&file("")), None));
        assert!(matches!(jwt, Err(JwtError::Key { .. })));
    }

    /// Checks the validity period of etcd-style tokens from an external issuer.
    #[test]
    fn token_is_valid_until_it_expires() {
        let secret = file("secret");
        let jwt = Jwt::new(args(Algorithm::HS256, Some(&secret), None));
        let jwt = Tokens::Jwt(jwt.expect("key should be valid").into());
        let now = now();
        for (claims, is_valid) in [
            (serde_json::json!({"username": "ann", "revision": 8, "exp": now + 60}), true),
            (serde_json::json!({"username": "ann", "revision": 8, "aud": "etcd"}), true),
            (serde_json::json!({"username": "ann", "revision": 8, "exp": now as f64 + 60.5}), true),
            (serde_json::json!({"username": "ann", "revision": 8, "iat": now as f64 - 0.5}), true),
            (serde_json::json!({"username": "ann", "revision": 8, "exp": now as f64 - 2.5}), false),
            (serde_json::json!({"username": "ann", "revision": 8, "exp": now - 1}), false),
            (serde_json::json!({"username": "ann", "revision": 8, "nbf": now + 60}), false),
            (serde_json::json!({"username": "ann", "revision": 3, "exp": now + 60}), false),
            (serde_json::json!({"username": "ann", "exp": now + 60}), false),
            (serde_json::json!({"username": "eve", "revision": 8, "exp": now + 60}), false),
        ] {
            for (method, is_valid) in [(Algorithm::HS256, is_valid), (Algorithm::HS512, false)] {
                let key = EncodingKey::from_secret(b"secret").expect("secret should be valid");
                let token =
                    encode(&Header::new(method), &claims, &key).expect("signing should succeed");
                let caller = jwt.caller(&auth(), &token);
                assert_eq!(caller.is_some(), is_valid, "{method:?} {claims}");
            }
        }
    }
}
