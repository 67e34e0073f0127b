//! Authentication with HTTP Basic credentials, or with a password as a bearer token.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

/// The configured users. Lookups compare hashes, so the duration of a lookup reveals nothing about
/// the passwords.
#[derive(Clone, Debug, Default)]
pub struct Users {
    /// The hashes of all valid `Authorization` header values.
    hashes: BTreeSet<[u8; 32]>,
    first: String,
}

impl Users {
    /// Reads a file with one `NAME:PASSWORD` per line.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read, has an invalid line, or lists no users. The
    /// message includes the path.
    pub fn read(path: &Path) -> Result<Self, Box<dyn Error>> {
        let text = fs::read_to_string(path);
        let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let users = Self::parse(&text);
        Ok(users.map_err(|reason| format!("{}: {reason}", path.display()))?)
    }

    /// Parses the contents of a user file.
    ///
    /// # Errors
    /// Returns an error if a line is invalid, or there are no users.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut users = Self::default();
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let user = line
                .split_once(':')
                .filter(|(_, password)| !password.is_empty());
            let (_, password) =
                user.ok_or_else(|| format!("line {number}: expected NAME:PASSWORD"))?;
            let login = format!("Basic {}", STANDARD.encode(line));
            users.hashes.insert(hash(&login));
            users.hashes.insert(hash(&format!("Bearer {password}")));
            if users.first.is_empty() {
                users.first = login;
            }
        }
        if users.hashes.is_empty() {
            Err("no users found; expected one NAME:PASSWORD per line".to_owned())
        } else {
            Ok(users)
        }
    }

    /// Returns the `Authorization` header of the first user.
    ///
    /// # Errors
    /// Never fails in practice, because Base64 is valid in a header.
    pub fn login(&self) -> Result<HeaderValue, Box<dyn Error>> {
        Ok(HeaderValue::from_str(&self.first)?)
    }

    fn is_valid_login(&self, login: &HeaderValue) -> bool {
        let login = login.to_str().ok().and_then(|value| value.split_once(' '));
        let Some((scheme, secret)) = login else {
            return false;
        };
        // The scheme is case-insensitive.
        ["Basic", "Bearer"].into_iter().any(|known| {
            let login = format!("{known} {}", secret.trim());
            scheme.eq_ignore_ascii_case(known) && self.hashes.contains(&hash(&login))
        })
    }
}

fn hash(login: &str) -> [u8; 32] {
    Sha256::digest(login).into()
}

/// Middleware that rejects unauthenticated requests.
pub async fn check(State(users): State<Arc<Users>>, request: Request, next: Next) -> Response {
    let login = request.headers().get(header::AUTHORIZATION);
    if login.is_some_and(|login| users.is_valid_login(login)) {
        return next.run(request).await;
    }
    let how = [(header::WWW_AUTHENTICATE, "Basic realm=\"logs\"")];
    let reason = "authentication required: use Basic credentials from the user file, or a password as a \
         bearer token\n";
    (StatusCode::UNAUTHORIZED, how, reason).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn basic_and_bearer_credentials_are_checked() {
        let users = Users::parse("# collectors\n\nann:s3:cret\nbob:t\n")
            .expect("user file should be valid");
        let ann = users.login().expect("header should be valid");
        assert_eq!(ann, "Basic YW5uOnMzOmNyZXQ=");
        for (login, is_known) in [
            ("Basic YW5uOnMzOmNyZXQ=", true),
            ("basic YW5uOnMzOmNyZXQ=", true),
            ("Bearer s3:cret", true),
            ("Bearer t", true),
            // The encoding of `ann:t`.
            ("Basic YW5uOnQ=", false),
            ("Bearer YW5uOnMzOmNyZXQ=", false),
            ("Basic t", false),
            ("Bearer", false),
            ("Bearer ", false),
            ("", false),
        ] {
            let header = HeaderValue::from_static(login);
            assert_eq!(users.is_valid_login(&header), is_known, "{login}");
        }
        for (text, reason) in [("", "no users"), ("a:b\nann", "line 2"), ("ann:", "line 1")] {
            assert!(Users::parse(text).expect_err(text).contains(reason));
        }
    }
}
