//! Tenants, which a request selects with Loki's `X-Scope-OrgID` header.
//!
//! The tenant is stored as a reserved label of each stream, so streams, duplicate detection and
//! files distinguish between tenants without any tenant-specific code. Streams of the default
//! tenant do not have this label.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderName, StatusCode};
use thiserror::Error;

use crate::error::HttpError;
use crate::line::{Labels, Streams, TENANT_LABEL as LABEL};

/// The header with the tenant IDs, separated by `|`.
pub const HEADER: HeaderName = HeaderName::from_static("x-scope-orgid");
/// The tenant for syslog messages and for requests without the tenant header. Single-tenant Loki
/// uses the same name.
const DEFAULT: &str = "fake";
const ID_BYTES_MAX: usize = 150;

/// An invalid selection of tenants.
#[derive(Debug, Error)]
pub enum TenantError {
    #[error(
        "invalid tenant ID {0:?}; use 1 to {ID_BYTES_MAX} letters, digits or characters from \
         !-_.*'() (the IDs . and .. are not allowed)"
    )]
    InvalidId(String),
    #[error("the X-Scope-OrgID header is repeated; separate tenants with |")]
    RepeatedHeader,
    #[error("this endpoint accepts only one tenant, but X-Scope-OrgID has {0}")]
    MultipleTenants(usize),
}

/// The tenants whose lines a query may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenants(BTreeSet<String>);

/// The request extension of a user who is limited to these tenants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allowed(pub Tenants);

/// The tenant of a push or tail request.
#[derive(Clone, Debug)]
pub struct Tenant(String);

impl Tenants {
    /// Iterates over the IDs in order.
    pub fn tenant_ids(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    /// Parses IDs that are separated by `|`.
    ///
    /// # Errors
    /// Returns an error if an ID is invalid.
    pub fn parse(header: &str) -> Result<Self, TenantError> {
        let parse_id = |id: &str| {
            if is_valid_id(id) {
                Ok(id.to_owned())
            } else {
                Err(TenantError::InvalidId(id.to_owned()))
            }
        };
        let ids: Result<_, _> = header.split('|').map(parse_id).collect();
        ids.map(Self)
    }

    /// Returns the labels that these tenants see for a stored stream, or `None` if the stream
    /// belongs to another tenant. Only multi-tenant queries see the tenant label.
    pub fn visible_labels(&self, stored: &Arc<Labels>) -> Option<Arc<Labels>> {
        let owner = stored.get(LABEL);
        if !self.0.contains(owner.unwrap_or(DEFAULT)) {
            return None;
        }
        Some(match (owner, self.0.len()) {
            (Some(_), 1) => Arc::new(stored.filter(|name| name != LABEL)),
            (None, 2..) => Arc::new(label(DEFAULT).with(Labels::clone(stored))),
            _ => Arc::clone(stored),
        })
    }
}

impl Default for Tenants {
    fn default() -> Self {
        Tenant(DEFAULT.to_owned()).into()
    }
}

impl From<Tenant> for Tenants {
    fn from(Tenant(id): Tenant) -> Self {
        Self([id].into())
    }
}

impl Tenant {
    /// Marks incoming streams as belonging to this tenant.
    pub fn assign(&self, streams: &mut Streams) {
        for (labels, records) in streams {
            rename_reserved(labels);
            for record in records {
                rename_reserved(&mut record.metadata);
            }
            // Do not add the tenant label to a stream without labels, so that validation still
            // rejects that stream.
            if self.0 != DEFAULT && !labels.is_empty() {
                *labels = std::mem::take(labels).with(label(&self.0));
            }
        }
    }
}

fn is_valid_id(id: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!-_.*'()".contains(&byte);
    id.len() <= ID_BYTES_MAX && id.bytes().all(is_allowed) && !["", ".", ".."].contains(&id)
}

fn label(tenant: &str) -> Labels {
    Labels::from_iter([(LABEL.to_owned(), tenant.to_owned())])
}

/// Adds the prefix `original_` to a client-supplied `__tenant_id__` label, so that a client cannot
/// use that label to select a tenant.
fn rename_reserved(labels: &mut Labels) {
    let Some(value) = labels.get(LABEL) else {
        return;
    };
    let mut name = LABEL.to_owned();
    while labels.get(&name).is_some() {
        name.insert_str(0, "original_");
    }
    let renamed = Labels::from_iter([(name, value.to_owned())]);
    *labels = labels.filter(|name| name != LABEL).with(renamed);
}

impl<S: Sync> FromRequestParts<S> for Tenants {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, HttpError> {
        let allowed = parts.extensions.get().map(|Allowed(tenants)| tenants);
        let headers: Vec<_> = parts.headers.get_all(HEADER).iter().collect();
        let tenants = match headers[..] {
            [] => Ok(allowed.cloned().unwrap_or_default()),
            [header] => Self::parse(&String::from_utf8_lossy(header.as_bytes())),
            _ => Err(TenantError::RepeatedHeader),
        };
        let tenants = tenants.map_err(HttpError::bad_request)?;
        if let Some(id) = allowed.and_then(|allowed| tenants.0.difference(&allowed.0).next()) {
            let reason = format!("this user may not access the tenant {id:?}");
            return Err(HttpError::new(StatusCode::FORBIDDEN, reason));
        }
        Ok(tenants)
    }
}

impl<S: Sync> FromRequestParts<S> for Tenant {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let Tenants(ids) = Tenants::from_request_parts(parts, state).await?;
        let ids: Vec<_> = ids.into_iter().collect();
        match <[String; 1]>::try_from(ids) {
            Ok([id]) => Ok(Self(id)),
            Err(ids) => Err(HttpError::bad_request(TenantError::MultipleTenants(
                ids.len(),
            ))),
        }
    }
}
