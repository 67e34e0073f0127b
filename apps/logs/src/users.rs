//! Authentication with HTTP Basic credentials, or with a password as a bearer token.

use std::collections::BTreeMap;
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

use crate::error::HttpError;
use crate::service::Service;
use crate::tenant::{Allowed, Tenants};

/// The configured users. Lookups compare hashes, so the duration of a lookup reveals nothing about
/// the passwords.
#[derive(Clone, Debug, Default)]
pub struct Users {
    /// The hashes of all valid `Authorization` header values, and the limits of their users.
    hashes: BTreeMap<[u8; 32], Option<Allowed>>,
    /// The `Authorization` header value of the first user.
    first: String,
}

impl Users {
    /// Reads a file with one `NAME:PASSWORD` or `NAME[TENANT|...]:PASSWORD` per line.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read, has an invalid line, or lists no users. The
    /// message includes the path.
    pub fn read(path: &Path) -> Result<Self, Box<dyn Error>> {
        let text = fs::read_to_string(path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        Ok(Self::parse(&text).map_err(|reason| format!("{}: {reason}", path.display()))?)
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
            let (name, password) =
                user.ok_or_else(|| format!("line {number}: expected NAME:PASSWORD"))?;
            let (name, allowed) = match name.split_once('[') {
                Some((name, tenants)) => {
                    let tenants = Tenants::parse(tenants.strip_suffix(']').unwrap_or(""));
                    let tenants = tenants.map_err(|error| format!("line {number}: {error}"))?;
                    (name, Some(Allowed(tenants)))
                }
                None => (name, None),
            };
            let authorization = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
            for header in [&authorization, &format!("Bearer {password}")] {
                if *users.hashes.entry(hash(header)).or_insert(allowed.clone()) != allowed {
                    return Err(format!(
                        "line {number}: a user with other tenants has this password"
                    ));
                }
            }
            if users.first.is_empty() {
                users.first = authorization;
            }
        }
        if users.hashes.is_empty() {
            Err("no users found; expected one NAME:PASSWORD per line".to_owned())
        } else {
            Ok(users)
        }
    }

    /// Returns the `Authorization` header of the first user.
    pub fn authorization(&self) -> HeaderValue {
        HeaderValue::from_str(&self.first).expect("Base64 should be valid in a header")
    }

    /// Returns the limits of the user whom `authorization` authenticates.
    fn find(&self, authorization: &HeaderValue) -> Option<&Option<Allowed>> {
        let (scheme, secret) = authorization.to_str().ok()?.split_once(' ')?;
        // The scheme is case-insensitive.
        let scheme = ["Basic", "Bearer"]
            .into_iter()
            .find(|known| scheme.eq_ignore_ascii_case(known))?;
        self.hashes
            .get(&hash(&format!("{scheme} {}", secret.trim())))
    }
}

fn hash(authorization: &str) -> [u8; 32] {
    Sha256::digest(authorization).into()
}

/// Middleware that rejects unauthenticated requests.
pub async fn check(State(users): State<Arc<Users>>, mut request: Request, next: Next) -> Response {
    let authorization = request.headers().get(header::AUTHORIZATION);
    if let Some(allowed) = authorization.and_then(|authorization| users.find(authorization)) {
        if let Some(allowed) = allowed {
            request.extensions_mut().insert(allowed.clone());
        }
        return next.run(request).await;
    }
    let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"logs\"")];
    let reason = "authentication required: use Basic credentials from the user file, or a \
        password as a bearer token\n";
    (StatusCode::UNAUTHORIZED, challenge, reason).into_response()
}

/// Middleware for a replica without users, which rejects all requests if the cluster requires
/// authentication.
pub async fn check_anonymous(
    State(service): State<Arc<Service>>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    // These endpoints must respond without a quorum, and contain no lines.
    if !["/metrics", "/ready"].contains(&request.uri().path()) {
        service.catch_up().await.map_err(HttpError::unavailable)?;
    }
    if service.policy().requires_auth {
        let reason = "the cluster requires authentication, but this replica has no --user-file";
        return Err(HttpError::unavailable(reason));
    }
    Ok(next.run(request).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn basic_and_bearer_credentials_are_checked() {
        let users = Users::parse("# collectors\n\nann:s3:cret\nbob:t\n")
            .expect("user file should be valid");
        let ann = users.authorization();
        assert_eq!(ann, "Basic YW5uOnMzOmNyZXQ=");
        for (authorization, is_known) in [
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
            let header = HeaderValue::from_static(authorization);
            assert_eq!(users.find(&header).is_some(), is_known, "{authorization}");
        }
        for (text, reason) in [("", "no users"), ("a:b\nann", "line 2"), ("ann:", "line 1")] {
            assert!(Users::parse(text).expect_err(text).contains(reason));
        }
    }
}
