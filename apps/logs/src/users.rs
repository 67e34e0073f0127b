//! The users of a replica. They have a name and a password, or give the password as a token.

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

/// All users. How long a search takes tells nothing of their passwords, since it compares hashes.
#[derive(Clone, Debug, Default)]
pub struct Users {
    /// The hashes of all that a header may say.
    hashes: BTreeSet<[u8; 32]>,
    first: String,
}

impl Users {
    /// Reads a file with `NAME:PASSWORD` on each line.
    ///
    /// # Errors
    /// If it can't be read, or has something else or nobody. The text names the file.
    pub fn read(path: &Path) -> Result<Self, Box<dyn Error>> {
        let text = fs::read_to_string(path);
        let text = text.map_err(|error| format!("can't read {}: {error}", path.display()))?;
        let users = Self::parse(&text);
        Ok(users.map_err(|reason| format!("{}: {reason}", path.display()))?)
    }

    /// Parses the content of such a file.
    ///
    /// # Errors
    /// If a line is something else, or there is nobody.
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
                user.ok_or_else(|| format!("line {number} is not NAME:PASSWORD"))?;
            let login = format!("Basic {}", STANDARD.encode(line));
            users.hashes.insert(hash(&login));
            users.hashes.insert(hash(&format!("Bearer {password}")));
            if users.first.is_empty() {
                users.first = login;
            }
        }
        match users.hashes.is_empty() {
            true => Err("it names nobody, with NAME:PASSWORD on a line".to_owned()),
            false => Ok(users),
        }
    }

    /// Returns the header by which the first user logs in.
    ///
    /// # Errors
    /// Never: base64 has only letters that a header can have.
    pub fn login(&self) -> Result<HeaderValue, Box<dyn Error>> {
        Ok(HeaderValue::from_str(&self.first)?)
    }

    fn know(&self, login: &HeaderValue) -> bool {
        let login = login.to_str().ok().and_then(|value| value.split_once(' '));
        let Some((scheme, secret)) = login else {
            return false;
        };
        // The case of the scheme doesn't matter.
        ["Basic", "Bearer"].into_iter().any(|known| {
            let login = format!("{known} {}", secret.trim());
            scheme.eq_ignore_ascii_case(known) && self.hashes.contains(&hash(&login))
        })
    }
}

fn hash(login: &str) -> [u8; 32] {
    Sha256::digest(login).into()
}

/// Answers only those who log in.
pub async fn check(State(users): State<Arc<Users>>, request: Request, next: Next) -> Response {
    let login = request.headers().get(header::AUTHORIZATION);
    if login.is_some_and(|login| users.know(login)) {
        return next.run(request).await;
    }
    let how = [(header::WWW_AUTHENTICATE, "Basic realm=\"logs\"")];
    let reason =
        "log in with a name and a password of the user file, or with a password as a token\n";
    (StatusCode::UNAUTHORIZED, how, reason).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_has_a_name_and_a_password_or_a_token() {
        let users = Users::parse("# collectors\n\nann:s3:cret\nbob:t\n").expect("it is right");
        let ann = users.login().expect("it is right");
        assert_eq!(ann, "Basic YW5uOnMzOmNyZXQ=");
        for (login, is_known) in [
            ("Basic YW5uOnMzOmNyZXQ=", true),
            ("basic YW5uOnMzOmNyZXQ=", true),
            ("Bearer s3:cret", true),
            ("Bearer t", true),
            // It is `ann:t`.
            ("Basic YW5uOnQ=", false),
            ("Bearer YW5uOnMzOmNyZXQ=", false),
            ("Basic t", false),
            ("Bearer", false),
            ("Bearer ", false),
            ("", false),
        ] {
            let header = HeaderValue::from_static(login);
            assert_eq!(users.know(&header), is_known, "{login}");
        }
        for (text, reason) in [("", "nobody"), ("a:b\nann", "line 2"), ("ann:", "line 1")] {
            assert!(Users::parse(text).expect_err(text).contains(reason));
        }
    }
}
