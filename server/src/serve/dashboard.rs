//! The read-only dashboard, served on its own port behind the server's authentication.

use std::io;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use headers::HeaderMapExt;
use headers::authorization::{Authorization, Basic};
use littleraft::membership::ReplicaId;
use littleraft_cli::client::{Connection, TlsArgs, watch_views};
use littleraft_dashboard::{Dashboard, Peers};
use parking_lot::Mutex;
use tonic::Status;

use crate::api::Api;
use crate::api::views::while_authorized;
use crate::config::Config;
use crate::port::connections;
use crate::store::AuthVersion;

/// The other members, whose state is read through the Views service on their client ports.
#[derive(Clone)]
struct Members {
    api: Arc<Api>,
    connection: Connection,
    /// The most recently authenticated user. Requests to the other members use this user's token.
    user: Arc<Mutex<Option<String>>>,
}

/// A user of the dashboard.
struct User {
    /// `None` if authentication is disabled.
    name: Option<String>,
    /// The auth state at the time of the password check.
    auth_version: AuthVersion,
}

/// Returns the dashboard's router.
pub fn router(api: &Arc<Api>, config: &Config) -> Router {
    let members =
        Members { api: Arc::clone(api), connection: connection(config), user: Arc::default() };
    Dashboard::new()
        // The port has already checked the host, against --host-whitelist.
        .allow_hosts(["*"])
        .custom_peers(members.clone())
        .router(Some(&api.recorder))
        .layer(from_fn_with_state(members, require_user))
}

impl Peers for Members {
    fn urls(&self) -> Vec<String> {
        let members = self.api.members().into_iter();
        let others = members.filter(|member| member.id != self.api.id.0);
        let urls = others.map(|member| member.client_ur_ls.join(","));
        urls.filter(|urls| !urls.is_empty()).collect()
    }

    fn open(&self, urls: &str) -> BoxFuture<'static, io::Result<Body>> {
        let mut connection = self.connection.clone();
        connection.endpoints = vec![urls.into()];
        if let Some(user) = &*self.user.lock() {
            // Send other members a token, never the password.
            let token = self.api.tokens.issue(&self.api.reader.auth(), user);
            connection.credentials.token = token.ok();
        }
        Box::pin(async move {
            let views = watch_views(&connection).await.map_err(io::Error::other)?;
            Ok(Body::from_stream(views.map_ok(|view| view.data)))
        })
    }

    fn name(&self, id: ReplicaId) -> String {
        let member = self.api.members().into_iter().find(|member| member.id == id.0);
        // A member has no name until it has started.
        let name = member.map(|member| member.name).filter(|name| !name.is_empty());
        name.unwrap_or_else(|| format!("{id:x}"))
    }
}

/// Returns client settings for connecting to the members with this server's certificate.
fn connection(config: &Config) -> Connection {
    let mut connection = Connection::to(config.client_urls.clone());
    let mut ports = config.client_ports.iter();
    if let Some(certificates) = ports.find_map(|port| port.certificates.as_ref()) {
        connection.tls = TlsArgs {
            cacert: certificates.trusted.clone(),
            cert: Some(certificates.certificate.clone()),
            key: Some(certificates.key.clone()),
            // Self-signed certificates cannot be verified.
            insecure_skip_tls_verify: certificates.is_self_signed,
            insecure_transport: true,
        };
    }
    connection
}

/// Requires a login for everything except static files, if authentication is enabled.
async fn require_user(State(members): State<Members>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    if [".js", ".css", ".svg"].iter().any(|extension| path.ends_with(extension)) {
        return next.run(request).await;
    }
    let api = &members.api;
    let connection = connections::Connection::from_extensions(request.extensions());
    match user(api, connection, request.headers()).await {
        Ok(Some(User { name, auth_version })) => {
            *members.user.lock() = name;
            let response = next.run(request).await;
            response.map(|body| {
                Body::from_stream(while_authorized(body.into_data_stream(), api, auth_version))
            })
        }
        Ok(None) => {
            let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"Little Raft\"")];
            let text = "authentication is required\n";
            (StatusCode::UNAUTHORIZED, challenge, text).into_response()
        }
        Err(status) => {
            (StatusCode::SERVICE_UNAVAILABLE, status.message().to_owned()).into_response()
        }
    }
}

/// Authenticates the request, returning `None` on failure. A voter uses only local state, so that
/// its dashboard works without a quorum.
async fn user(
    api: &Api,
    connection: &connections::Connection,
    headers: &HeaderMap,
) -> Result<Option<User>, Status> {
    api.node.wait_for_auth_state().await?;
    let auth = api.reader.auth();
    let auth_version = AuthVersion::of(&auth);
    if !auth.enabled {
        connection.auth_state.mark_authenticated();
        return Ok(Some(User { name: None, auth_version }));
    }
    let Some(Authorization(credentials)) = headers.typed_get::<Authorization<Basic>>() else {
        return Ok(None);
    };
    let name = credentials.username().to_owned();
    let is_valid =
        api.verify_password(connection, &auth, &name, credentials.password().to_owned()).await?;
    Ok(is_valid.then_some(User { name: Some(name), auth_version }))
}
