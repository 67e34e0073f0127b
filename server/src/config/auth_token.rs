//! The `--auth-token` flag.

use std::path::PathBuf;
use std::time::Duration;

use jsonwebtoken::Algorithm;
use littleraft_cli::times;
use littleraft_input::split_list;

/// The type of token issued after password authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthToken {
    /// Tokens that only the cluster can issue and verify.
    Simple,
    /// JWTs signed with keys that the operator provides.
    Jwt(JwtArgs),
}

/// JWT options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtArgs {
    /// The signing algorithm.
    pub sign_method: Algorithm,
    /// The file containing the verification key.
    pub public: Option<PathBuf>,
    /// The file containing the signing key.
    pub private: Option<PathBuf>,
    /// The token lifetime.
    pub ttl: Duration,
}

const METHODS: &str =
    "RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA, HS256, HS384 or HS512";

/// Parses the value of `--auth-token`.
pub(super) fn auth_token(text: &str) -> Result<AuthToken, String> {
    let mut options = split_list(text);
    match options.next() {
        Some("simple") => return Ok(AuthToken::Simple),
        Some("jwt") => {}
        _ => return Err("expected simple, or jwt followed by options".into()),
    }
    let mut sign_method = None;
    let mut args = JwtArgs {
        sign_method: Algorithm::default(),
        public: None,
        private: None,
        ttl: Duration::from_secs(300),
    };
    for option in options {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        match name {
            "pub-key" => args.public = Some(value.into()),
            "priv-key" => args.private = Some(value.into()),
            "sign-method" => sign_method = value.parse().ok(),
            "ttl" => {
                let ttl = times::duration(value).filter(|ttl| !ttl.is_zero());
                args.ttl = ttl.ok_or("ttl must be a duration such as 5m")?;
            }
            _ => {
                let known = "pub-key, priv-key, sign-method and ttl";
                return Err(format!("unknown jwt option {name}; valid options are {known}"));
            }
        }
    }
    args.sign_method = sign_method.ok_or_else(|| format!("sign-method must be {METHODS}"))?;
    Ok(AuthToken::Jwt(args))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_match_etcd() {
        let text = "jwt,pub-key=app.pub,priv-key=app.key,sign-method=RS512,ttl=10m";
        let expected = JwtArgs {
            sign_method: Algorithm::RS512,
            public: Some("app.pub".into()),
            private: Some("app.key".into()),
            ttl: Duration::from_secs(600),
        };
        assert_eq!(auth_token(text), Ok(AuthToken::Jwt(expected)));
        assert_eq!(auth_token("simple"), Ok(AuthToken::Simple));
        for (text, reason) in [
            ("", "expected simple, or jwt"),
            ("jwt", "sign-method must be RS256, "),
            ("jwt,sign-method=ES512", "sign-method must be RS256, "),
            ("jwt,sign-method=RS256,ttl=soon", "ttl must be a duration"),
            ("jwt,sign-method=RS256,key=x", "unknown jwt option key"),
        ] {
            let error = auth_token(text).expect_err("value should be rejected");
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
