//! Auth tokens, which identify users after password authentication.

mod jwt;
mod pkcs8;
mod simple;

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};
use tonic::Status;

pub use jwt::{Jwt, JwtError};
pub use simple::Simple;

use super::Api;
use crate::command::command::Kind;
use crate::command::{Auth, Caller, MemberAttributes, TokenKey};

/// The claims of a token.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Claims {
    username: String,
    /// The auth revision at which the password was verified, in the 1-based numbering that clients
    /// see.
    revision: u64,
    /// The issue time of a simple token, in seconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "seconds")]
    iat: Option<u64>,
    /// The expiry time of a JWT, in seconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "seconds")]
    exp: Option<u64>,
}

/// Reads a time, which may have a fraction (RFC 7519, section 2).
fn seconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    Ok(Option::<f64>::deserialize(deserializer)?.map(|seconds| seconds as u64))
}

/// Issues and verifies tokens.
pub enum Tokens {
    /// Tokens signed by the member that verified the password.
    Simple(Box<Simple>),
    /// Tokens signed with keys that the operator provides.
    Jwt(Box<Jwt>),
}

impl Tokens {
    /// Issues a token for an authenticated user.
    ///
    /// # Errors
    ///
    /// Returns an error if this server has only a verification key.
    pub fn issue(&self, auth: &Auth, user: &str) -> Result<String, Status> {
        let claims =
            Claims { username: user.to_owned(), revision: auth.revision + 1, ..Claims::default() };
        match self {
            Self::Simple(simple) => Ok(simple.issue(claims)),
            Self::Jwt(jwt) => jwt.issue(claims),
        }
    }
}

impl Api {
    /// Returns the attributes that this member publishes about itself.
    pub fn own_attributes(&self) -> MemberAttributes {
        let token_key = match &self.tokens {
            Tokens::Simple(simple) => {
                Some(TokenKey { public: simple.public_key(), cluster_id: self.node.cluster_id() })
            }
            Tokens::Jwt(_) => None,
        };
        MemberAttributes { token_key, ..self.initial_attributes[&self.id.0].clone() }
    }

    /// Issues a token for an authenticated user. If this member has just started, it may first have
    /// to publish the public key that verifies its tokens.
    pub(super) async fn issue_token(&self, auth: &Auth, user: &str) -> Result<String, Status> {
        let own = self.own_attributes();
        let public = own.token_key.as_ref().map(|key| key.public.clone());
        if public.is_some() && public != self.token_key(own.id) {
            self.node.propose(Kind::Attributes(own)).await?;
        }
        self.tokens.issue(auth, user)
    }

    /// Returns a token's claims, or `None` if it is invalid or expired.
    pub(super) fn claims(&self, auth: &Auth, token: &str) -> Option<Claims> {
        match &self.tokens {
            Tokens::Simple(simple) => {
                let claims = simple.claims(token, |member| self.token_key(member))?;
                (auth.since < claims.revision).then_some(claims)
            }
            Tokens::Jwt(jwt) => jwt.claims(token),
        }
    }

    /// Returns the key that verifies a member's tokens. The keys of removed members are not
    /// trusted, because someone else may now have access to their disks.
    fn token_key(&self, member: u64) -> Option<Bytes> {
        let key = self.reader.attributes().get(&member)?.token_key.clone()?;
        let is_member = self.node.status().membership.member(member).is_some();
        (is_member && key.cluster_id == self.node.cluster_id()).then_some(key.public)
    }
}

impl Claims {
    /// Returns the caller, or `None` if the user was deleted or the password has changed since the
    /// token was issued.
    pub fn caller(&self, auth: &Auth) -> Option<Caller> {
        let user = auth.user(&self.username)?;
        (user.since < self.revision)
            .then(|| Caller { user: self.username.clone(), auth_revision: auth.revision })
    }
}

fn now() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.map_or(0, |since| since.as_secs())
}
