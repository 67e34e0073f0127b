//! Authenticates callers and authorizes them per method. With authentication enabled, any method
//! not listed here requires the root role.

use std::sync::{Arc, OnceLock};

use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, HeaderValue};
use tonic::Status;

use super::Api;
use super::tokens::Claims;
use crate::command::{Auth, Caller};
use crate::port::connections::Connection;
use crate::status::rejected;
use crate::store::{AuthRejection, EventFilter};

/// The callers that may use a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AccessLevel {
    /// Any client, including unauthenticated ones.
    All,
    /// Any authenticated user. The store checks key permissions.
    Users,
    /// Users with the root role.
    Root,
}

fn access_level(path: &str) -> AccessLevel {
    let Some((service, method)) = path.trim_start_matches('/').split_once('/') else {
        return AccessLevel::Root;
    };
    match (service, method) {
        ("etcdserverpb.Auth", "Authenticate" | "AuthStatus") | ("grpc.health.v1.Health", _) => {
            AccessLevel::All
        }
        // Permissions are checked for each watch rather than when the stream is opened, because a
        // stream may stay open for days.
        ("etcdserverpb.Watch", _) => AccessLevel::All,
        ("etcdserverpb.KV", "Compact") => AccessLevel::Root,
        ("etcdserverpb.KV" | "etcdserverpb.Lease", _)
        | ("v3lockpb.Lock" | "v3electionpb.Election", _)
        | ("etcdserverpb.Auth", "UserGet" | "RoleGet")
        | ("etcdserverpb.Cluster", "MemberList")
        | ("etcdserverpb.Maintenance", "Status" | "Alarm")
        | ("little_raft_group.Timing", "Get")
        | ("little_raft_group.Views", _) => AccessLevel::Users,
        _ => AccessLevel::Root,
    }
}

/// Returns whether a method requires the root role and a leader. `Maintenance` methods are
/// excluded, because they concern a single member and work without a quorum.
pub(super) fn manages_cluster(path: &str) -> bool {
    access_level(path) == AccessLevel::Root && !path.starts_with("/etcdserverpb.Maintenance/")
}

/// Returns the caller of a request. The user name is empty while authentication is disabled.
pub fn caller<T>(request: &tonic::Request<T>) -> Caller {
    let caller = request.extensions().get::<Caller>();
    caller.cloned().unwrap_or_default()
}

/// A client's credentials.
pub struct Credentials {
    token: Option<HeaderValue>,
    /// The token's claims, cached after verification because a stream may outlive its token.
    claims: OnceLock<Claims>,
    /// The common name in the client certificate. It is used only if `--client-cert-auth` is set
    /// and the request has no token.
    common_name: Option<Arc<str>>,
}

impl Credentials {
    /// Extracts the credentials from a request's headers and extensions.
    pub fn from_request(headers: &HeaderMap, extensions: &Extensions) -> Self {
        let connection = extensions.get::<Connection>();
        let token = headers.get("token").or(headers.get(AUTHORIZATION));
        Self {
            token: token.cloned(),
            claims: OnceLock::new(),
            common_name: connection.and_then(|connection| connection.common_name.clone()),
        }
    }
}

impl Api {
    /// Checks that the caller has the root role. Used by gRPC methods that require the role only
    /// for some requests.
    ///
    /// # Errors
    ///
    /// Returns an error if the caller lacks the role.
    pub(super) fn check_root(&self, caller: &Caller) -> Result<(), Status> {
        let auth = self.reader.auth();
        let effective_permissions = auth.effective_permissions(caller);
        effective_permissions.and_then(|granted| granted.root()).map_err(rejected)
    }

    /// Authenticates the caller of a request.
    ///
    /// # Errors
    ///
    /// Returns an error if the caller is not authorized to use the method.
    pub(super) fn identify(&self, request: &Parts) -> Result<Caller, Status> {
        let auth = self.reader.auth();
        let level = access_level(request.uri.path());
        // A client that is logging in again may still send its old token.
        if !auth.enabled || level == AccessLevel::All {
            return Ok(Caller::default());
        }
        let credentials = Credentials::from_request(&request.headers, &request.extensions);
        let caller = self.caller(&auth, &credentials)?;
        let effective_permissions = auth.effective_permissions(&caller).map_err(rejected)?;
        if level == AccessLevel::Root {
            effective_permissions.root().map_err(rejected)?;
        }
        Ok(caller)
    }

    /// Marks the connection as authenticated if this request has valid credentials or
    /// authentication is disabled.
    pub(super) fn authenticate_connection(&self, request: &Parts) {
        let auth_state = &Connection::from_extensions(&request.extensions).auth_state;
        if !auth_state.is_anonymous() {
            return;
        }
        let auth = self.reader.auth();
        let credentials = Credentials::from_request(&request.headers, &request.extensions);
        let caller = self.caller(&auth, &credentials).unwrap_or_default();
        if !auth.enabled || auth.user(&caller.user).is_some() {
            auth_state.mark_authenticated();
        }
    }

    fn caller(&self, auth: &Auth, credentials: &Credentials) -> Result<Caller, Status> {
        let token = credentials.token.as_ref();
        let token = token.map(|value| value.to_str().unwrap_or_default());
        // HTTP clients add this prefix.
        match token.map(|value| value.strip_prefix("Bearer ").unwrap_or(value)) {
            None | Some("") => {
                let name = credentials.common_name.as_deref();
                let name = name.filter(|_| self.has_cert_auth);
                Ok(Caller {
                    user: name.unwrap_or_default().to_owned(),
                    auth_revision: auth.revision,
                })
            }
            Some(token) => {
                let cached = credentials.claims.get();
                let read = || {
                    let claims = self.claims(auth, token)?;
                    Some(credentials.claims.get_or_init(|| claims))
                };
                let caller = cached.or_else(read).and_then(|claims| claims.caller(auth));
                caller.ok_or_else(|| rejected(AuthRejection::BadToken.into()))
            }
        }
    }

    /// Checks the permission to watch a range against the current auth state.
    ///
    /// # Errors
    ///
    /// Returns an error if the credentials are no longer valid or the user may not read the entire
    /// range.
    pub fn permit_watch(
        &self,
        credentials: &Credentials,
        filter: &EventFilter,
    ) -> Result<(), Status> {
        let auth = self.reader.auth();
        if !auth.enabled {
            return Ok(());
        }
        let caller = self.caller(&auth, credentials)?;
        let effective_permissions = auth.effective_permissions(&caller).map_err(rejected)?;
        let permitted = effective_permissions.read(&filter.key, &filter.range_end);
        permitted.map_err(rejected)
    }
}
