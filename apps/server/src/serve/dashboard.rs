//! The read-only dashboard, served on its own port.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use axum::Router;
use axum::extract::{Extension, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::StreamExt;
use headers::HeaderMapExt;
use headers::authorization::{Authorization, Basic};
use littleraft_cli::client::{Connection, TlsArgs};
use littleraft_cli::page::{ClusterSubscription, follow};
use littleraft_dashboard::handlers::{About, Mode, events, files};
use tokio::sync::Semaphore;
use tonic::Status;

use crate::api::Api;
use crate::api::views::{AuthVersion, until_auth_changes};
use crate::config::Config;
use crate::port::connections;

/// The maximum number of concurrently open dashboards.
const PAGES_MAX: usize = 64;

/// Shared state of the dashboard handlers.
#[derive(Clone)]
struct DashboardState {
    api: Arc<Api>,
    connection: Arc<Connection>,
    /// Connections to the members, shared by all open dashboards until the auth state changes.
    group: Arc<Mutex<Option<(AuthVersion, Weak<ClusterSubscription>)>>>,
    pages: Arc<Semaphore>,
}

/// The dashboard user, if authentication is enabled, and the auth state at the time of the password
/// check.
#[derive(Clone)]
struct User(Option<String>, AuthVersion);

/// Returns the dashboard's router.
pub fn router(api: &Arc<Api>, config: &Config) -> Router {
    let about = About {
        mode: Mode::Watch,
        endpoints: config.client_urls.clone(),
        max_replicas: 0,
    };
    let seen = DashboardState {
        api: Arc::clone(api),
        connection: Arc::new(connection(config)),
        group: Arc::default(),
        pages: Arc::new(Semaphore::new(PAGES_MAX)),
    };
    let frames = Router::new().route("/frames", get(frames));
    frames
        .with_state(seen.clone())
        .merge(files(about))
        .layer(from_fn_with_state(seen, require_user))
}

/// Returns client settings for connecting to the members with this server's certificate.
fn connection(config: &Config) -> Connection {
    let mut connection = Connection::to(config.client_urls.clone());
    let mut ports = config.client_ports.iter();
    if let Some(own) = ports.find_map(|port| port.certificates.as_ref()) {
        connection.tls = TlsArgs {
            cacert: own.trusted.clone(),
            cert: Some(own.own.clone()),
            key: Some(own.key.clone()),
            // Self-signed certificates cannot be verified.
            insecure_skip_tls_verify: own.is_self_signed,
            insecure_transport: true,
        };
    }
    connection
}

/// Requires a login for cluster data if authentication is enabled. Static assets are public.
async fn require_user(
    State(seen): State<DashboardState>,
    mut request: Request,
    next: Next,
) -> Response {
    let shows_cluster = ["/", "/about", "/frames"].contains(&request.uri().path());
    if !shows_cluster {
        return next.run(request).await;
    }
    let connection = connections::Connection::of(request.extensions());
    match user(&seen.api, connection, request.headers()).await {
        Ok(Some(user)) => {
            request.extensions_mut().insert(user);
            next.run(request).await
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

/// Authenticates the request, returning `None` on failure. Authentication uses only local state, so
/// that the dashboard works without a quorum.
async fn user(
    api: &Api,
    connection: &connections::Connection,
    headers: &HeaderMap,
) -> Result<Option<User>, Status> {
    let auth = api.reader.auth();
    let auth_version = AuthVersion::of(&auth);
    if !auth.enabled {
        connection.login.succeed();
        return Ok(Some(User(None, auth_version)));
    }
    let Some(Authorization(given)) = headers.typed_get::<Authorization<Basic>>() else {
        return Ok(None);
    };
    let name = given.username().to_owned();
    let is_user = api
        .log_in(connection, &auth, &name, given.password().to_owned())
        .await?;
    Ok(is_user.then_some(User(Some(name), auth_version)))
}

/// Streams the cluster state as a sequence of frames.
async fn frames(State(seen): State<DashboardState>, Extension(user): Extension<User>) -> Response {
    let Ok(page) = Arc::clone(&seen.pages).try_acquire_owned() else {
        let text = format!("too many open dashboards (limit: {PAGES_MAX})\n");
        return (StatusCode::SERVICE_UNAVAILABLE, text).into_response();
    };
    let auth_version = user.1;
    let group = seen.group(user);
    let frames = group.watch().await.map(move |frame| {
        // Keep the member connections and the permit alive for the lifetime of the stream.
        let _ = (&group, &page);
        frame
    });
    let frames = until_auth_changes(frames, seen.api.reader.clone(), auth_version);
    events(frames.take_until(Box::pin(seen.api.endings.next(false))))
}

impl DashboardState {
    /// Returns the shared cluster subscription. If no subscription exists, starts a new one with
    /// this user's permissions.
    fn group(&self, User(user, auth_version): User) -> Arc<ClusterSubscription> {
        let mut shared = self.group.lock().unwrap_or_else(PoisonError::into_inner);
        let same_auth_version = shared.as_ref().filter(|(since, _)| *since == auth_version);
        if let Some(group) = same_auth_version.and_then(|(_, group)| group.upgrade()) {
            return group;
        }
        let group = Arc::new(self.follow(user));
        *shared = Some((auth_version, Arc::downgrade(&group)));
        group
    }

    /// Subscribes to the cluster with a user's permissions.
    fn follow(&self, user: Option<String>) -> ClusterSubscription {
        let (api, connection) = (Arc::clone(&self.api), Arc::clone(&self.connection));
        let connect = move |endpoints| {
            let mut connection = Connection {
                endpoints,
                ..Connection::clone(&connection)
            };
            if let Some(user) = &user {
                // Send other members a token, never the password.
                let token = api.tokens.make(&api.reader.auth(), user);
                connection.credentials.token = token.ok();
            }
            connection
        };
        follow(self.connection.endpoints.clone(), connect, |_| {})
    }
}
