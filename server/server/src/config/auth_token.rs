//! The flag for the kind of tokens.

use std::path::PathBuf;
use std::time::Duration;

use jsonwebtoken::Algorithm;
use little_raft_cli::times;

/// The kind of tokens that users get for their password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthToken {
    /// Only the cluster can make and check them.
    Simple,
    /// They are signed with keys that are given.
    Jwt(JwtArgs),
}

/// The settings of signed tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtArgs {
    /// The method.
    pub sign_method: Algorithm,
    /// The file with the key that checks tokens.
    pub public: Option<PathBuf>,
    /// The file with the key that signs tokens.
    pub private: Option<PathBuf>,
    /// The time for which a token counts.
    pub ttl: Duration,
}

const METHODS: &str =
    "RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA, HS256, HS384 or HS512";

/// Reads the value of --auth-token.
pub(super) fn auth_token(text: &str) -> Result<AuthToken, String> {
    let mut options = text.split(',');
    match options.next() {
        Some("simple") => return Ok(AuthToken::Simple),
        Some("jwt") => {}
        _ => return Err("it is simple, or jwt with its options".into()),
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
                args.ttl = ttl.ok_or("its ttl is a time like 5m")?;
            }
            _ => {
                let known = "pub-key, priv-key, sign-method and ttl";
                return Err(format!("{name} is no option of jwt: these are {known}"));
            }
        }
    }
    args.sign_method = sign_method.ok_or_else(|| format!("its sign-method is {METHODS}"))?;
    Ok(AuthToken::Jwt(args))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_are_etcds() {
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
            ("", "it is simple, or jwt"),
            ("jwt", "its sign-method is RS256, "),
            ("jwt,sign-method=ES512", "its sign-method is RS256, "),
            ("jwt,sign-method=RS256,ttl=soon", "its ttl is a time"),
            ("jwt,sign-method=RS256,key=x", "key is no option of jwt"),
        ] {
            let error = auth_token(text).expect_err("it is wrong");
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
