//! The callers of methods. While rights count, a method that isn't listed here is for root alone.

use std::sync::{Arc, OnceLock};

use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, HeaderValue};
use tonic::Status;

use super::Api;
use super::tokens::Claims;
use crate::command::{Auth, Caller};
use crate::port::connections::Connection;
use crate::status::refused;
use crate::store::{AuthRefusal, Wanted};

/// The callers that a method is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OpenTo {
    /// Everybody.
    All,
    /// Every user. The store checks the rights to keys.
    Users,
    /// Users with the role root.
    Root,
}

fn open(path: &str) -> OpenTo {
    let Some((service, method)) = path.trim_start_matches('/').split_once('/') else {
        return OpenTo::Root;
    };
    match (service, method) {
        ("etcdserverpb.Auth", "Authenticate" | "AuthStatus") | ("grpc.health.v1.Health", _) => {
            OpenTo::All
        }
        // The rights of each watch are checked when it begins: its stream may have been open for days.
        ("etcdserverpb.Watch", _) => OpenTo::All,
        ("etcdserverpb.KV", "Compact") => OpenTo::Root,
        ("etcdserverpb.KV" | "etcdserverpb.Lease", _)
        | ("v3lockpb.Lock" | "v3electionpb.Election", _)
        | ("etcdserverpb.Auth", "UserGet" | "RoleGet")
        | ("etcdserverpb.Cluster", "MemberList")
        | ("etcdserverpb.Maintenance", "Status" | "Alarm")
        | ("little_raft_group.Timing", "Get")
        | ("little_raft_group.Views", _) => OpenTo::Users,
        _ => OpenTo::Root,
    }
}

/// Returns whether a method is for root, and needs a leader. The methods of `Maintenance` are about one member, and also work without a majority.
pub(super) fn manages_cluster(path: &str) -> bool {
    open(path) == OpenTo::Root && !path.starts_with("/etcdserverpb.Maintenance/")
}

/// Returns the caller of a request. It has no name while rights don't count.
pub fn caller<T>(request: &tonic::Request<T>) -> Caller {
    let caller = request.extensions().get::<Caller>();
    caller.cloned().unwrap_or_default()
}

/// A client's proof of its user's name.
pub struct Credentials {
    token: Option<HeaderValue>,
    /// The content of the token, once it has counted. A stream may be open for longer than its token counts.
    claims: OnceLock<Claims>,
    /// The common name of the connection's certificate. It counts if there is no token, and only with --client-cert-auth.
    common_name: Option<Arc<str>>,
}

impl Credentials {
    /// Returns the credentials in the headers and extensions of a request.
    pub fn of(headers: &HeaderMap, extensions: &Extensions) -> Self {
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
    /// Checks that the caller has the role root, for what only a part of a method's requests needs.
    ///
    /// # Errors
    /// If it doesn't have the role.
    pub(super) fn check_root(&self, caller: &Caller) -> Result<(), Status> {
        let auth = self.reader.auth();
        let rights = auth.rights(caller);
        rights.and_then(|granted| granted.root()).map_err(refused)
    }

    /// Returns the caller of a request.
    ///
    /// # Errors
    /// If it has no right to the method.
    pub(super) fn identify(&self, request: &Parts) -> Result<Caller, Status> {
        let auth = self.reader.auth();
        let open = open(request.uri.path());
        // Whoever logs in again may still send the old token.
        if !auth.enabled || open == OpenTo::All {
            return Ok(Caller::default());
        }
        let credentials = Credentials::of(&request.headers, &request.extensions);
        let caller = self.caller(&auth, &credentials)?;
        let rights = auth.rights(&caller).map_err(refused)?;
        if open == OpenTo::Root {
            rights.root().map_err(refused)?;
        }
        Ok(caller)
    }

    /// Ends the anonymity of a connection if this request proves a user, or if the cluster has no users.
    pub(super) fn note_login(&self, request: &Parts) {
        let login = &Connection::of(&request.extensions).login;
        if !login.is_anonymous() {
            return;
        }
        let auth = self.reader.auth();
        let credentials = Credentials::of(&request.headers, &request.extensions);
        let caller = self.caller(&auth, &credentials).unwrap_or_default();
        if !auth.enabled || auth.user(&caller.user).is_some() {
            login.succeed();
        }
    }

    fn caller(&self, auth: &Auth, credentials: &Credentials) -> Result<Caller, Status> {
        let token = credentials.token.as_ref();
        let token = token.map(|value| value.to_str().unwrap_or_default());
        // Clients for HTTP put this before it.
        match token.map(|value| value.strip_prefix("Bearer ").unwrap_or(value)) {
            None | Some("") => {
                let name = credentials.common_name.as_deref();
                let name = name.filter(|_| self.certificates_name_users);
                Ok(Caller {
                    user: name.unwrap_or_default().to_owned(),
                    auth_revision: auth.revision,
                })
            }
            Some(token) => {
                let known = credentials.claims.get();
                let read = || {
                    let claims = self.claims(auth, token)?;
                    Some(credentials.claims.get_or_init(|| claims))
                };
                let caller = known.or_else(read).and_then(|claims| claims.caller(auth));
                caller.ok_or_else(|| refused(AuthRefusal::BadToken.into()))
            }
        }
    }

    /// Checks the right to watch a range, as users and roles are now.
    ///
    /// # Errors
    /// If the credentials no longer count, or their user may not read all of the range.
    pub fn permit_watch(&self, credentials: &Credentials, wanted: &Wanted) -> Result<(), Status> {
        let auth = self.reader.auth();
        if !auth.enabled {
            return Ok(());
        }
        let caller = self.caller(&auth, credentials)?;
        let rights = auth.rights(&caller).map_err(refused)?;
        let permitted = rights.read(&wanted.key, &wanted.range_end);
        permitted.map_err(refused)
    }
}
