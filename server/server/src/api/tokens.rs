//! The tokens by which users are known once they have given their password.

mod jwt;
mod simple;

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tonic::Status;

pub use jwt::{Jwt, JwtError};
pub use simple::Simple;

use super::Api;
use crate::command::command::Kind;
use crate::command::{Auth, Caller, MemberAttributes, TokenKey};

/// The content of a token.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Claims {
    username: String,
    /// The revision of users and roles at which the password was right, as clients see it: they count from 1.
    revision: u64,
    /// When a simple token was given, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    iat: Option<u64>,
    /// When another token ends, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exp: Option<u64>,
}

/// Makes tokens, and knows them again.
pub enum Tokens {
    /// They are signed with a key of the member that has checked the password.
    Simple(Box<Simple>),
    /// They are signed with keys that the operator gives.
    Jwt(Box<Jwt>),
}

impl Tokens {
    /// Returns a token for a user whose password is right.
    ///
    /// # Errors
    /// If this server can only check tokens.
    pub fn make(&self, auth: &Auth, user: &str) -> Result<String, Status> {
        let claims = Claims {
            username: user.to_owned(),
            revision: auth.revision + 1,
            ..Claims::default()
        };
        match self {
            Self::Simple(simple) => Ok(simple.make(claims)),
            Self::Jwt(jwt) => jwt.make(claims),
        }
    }
}

impl Api {
    /// Returns the attributes that this member publishes about itself.
    pub fn own_attributes(&self) -> MemberAttributes {
        let token_key = match &self.tokens {
            Tokens::Simple(simple) => Some(TokenKey {
                public: simple.public_key(),
                cluster_id: self.node.cluster_id(),
            }),
            Tokens::Jwt(_) => None,
        };
        MemberAttributes {
            token_key,
            ..self.known[&self.id.0].clone()
        }
    }

    /// Returns a token for a user whose password is right. A member that has just started may have to publish its key first.
    pub(super) async fn token(&self, auth: &Auth, user: &str) -> Result<String, Status> {
        let own = self.own_attributes();
        let public = own.token_key.as_ref().map(|key| key.public.clone());
        if public.is_some() && public != self.token_key(own.id) {
            self.node.propose(Kind::Attributes(own)).await?;
        }
        self.tokens.make(auth, user)
    }

    /// Returns the content of a token, unless the token is wrong or too old.
    pub(super) fn claims(&self, auth: &Auth, token: &str) -> Option<Claims> {
        match &self.tokens {
            Tokens::Simple(simple) => {
                let claims = simple.claims(token, |member| self.token_key(member))?;
                (auth.since < claims.revision).then_some(claims)
            }
            Tokens::Jwt(jwt) => jwt.claims(token),
        }
    }

    /// Returns the key that checks the tokens of a member. A former member has none: anybody may have its disk now.
    fn token_key(&self, member: u64) -> Option<Bytes> {
        let key = self.reader.attributes().get(&member)?.token_key.clone()?;
        let members = self.node.status().members;
        let is_member = members.iter().any(|known| known.id.0 == member);
        (is_member && key.cluster_id == self.node.cluster_id()).then_some(key.public)
    }
}

impl Claims {
    /// Returns the user, unless he has another password now.
    pub fn caller(&self, auth: &Auth) -> Option<Caller> {
        let user = auth.user(&self.username)?;
        (user.since < self.revision).then(|| Caller {
            user: self.username.clone(),
            auth_revision: auth.revision,
        })
    }
}

fn now() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.map_or(0, |since| since.as_secs())
}
