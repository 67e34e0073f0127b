//! The admin endpoint: its settings, and how its routes are protected.

mod api;
mod auth;
mod dashboard;
mod data;
#[cfg(feature = "groups")]
pub(crate) mod groups;
mod probes;
mod server;
mod stream;
mod target;

use std::net::{TcpListener, ToSocketAddrs};
use std::{fmt, io};

use axum::extract::{DefaultBodyLimit, Request};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::{Extension, Router};
use littleraft::Builder;
use littleraft::config::Tls;
use littleraft::raw::RawStateMachine;
use littleraft::status::Event;
use prometheus::Registry;
use tokio::sync::watch;
use tokio::time::timeout;

use self::api::ApiError;
use self::server::{Encryption, Server, prioritize};
use self::target::Target;
use crate::announce::announce_port;
use crate::expiry::register_certificate_metric;
use crate::http::Http;
use crate::metrics::register_metrics;
use crate::protocol::RESPONSE_TIMEOUT;

const BODY_BYTES_MAX: usize = 16 << 10;

/// The settings of an admin endpoint. See the [crate documentation](crate) for an example.
///
/// | Route | Credentials | Response |
/// |---|---|---|
/// | `/health` | no | 200 until the replica has stopped, even while it joins or repairs |
/// | `/ready` | no | 200 if the replica can serve a read, or 503 with the reason |
/// | `/metrics` | no | Prometheus metrics |
/// | `/dashboard` | yes | The dashboard. A browser's password is the token, with any user name. |
/// | `/backup` | yes | A [backup](crate::offline::take_backup) |
/// | `/status`, `/members`, `/leader`, `/timing`, `/log`, `/state` | yes | The API of the command-line tool |
///
/// The read is linearizable, so a lagging replica is not ready. Neither is a learner that awaits
/// its promotion, nor a member that is still replacing a lost disk. A witness serves no reads, so
/// it needs only a leader.
///
/// The endpoint requires [`tokens`](Self::tokens), [`tls`](Self::tls) or both, unless you
/// [opt out](Self::allow_unauthenticated). A request body is limited to 16 KiB, and a response
/// begins within 35 seconds.
#[derive(Default)]
#[must_use = "an endpoint does nothing until `serve` or `attach` is called"]
pub struct Admin {
    /// `None` unless the application has requested tokens.
    tokens: Option<Vec<String>>,
    tls: Option<Tls>,
    allows_unauthenticated: bool,
    allows_plain_text: bool,
    registry: Registry,
}

/// The reason why an admin endpoint cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// Anyone could change the cluster and read its data, or all given tokens are empty.
    #[error("the admin endpoint has no credentials; set nonempty `tokens`, or only `tls`")]
    NoCredentials,
    /// [`Admin::tls`] was combined with [`Admin::attach`].
    #[error("a router cannot apply `tls`; use `serve`, or enable TLS in your own server")]
    TlsInRouter,
    /// [`Admin::tls`] was given a secret instead of certificates.
    #[error(
        "the admin endpoint's `tls` needs certificates; omit it, because `tokens` also encrypt"
    )]
    SecretAsTls,
    /// The registry already has the metrics of a replica.
    #[error("cannot register the replica's metrics: {0}")]
    Metrics(#[from] prometheus::Error),
    /// The address cannot be bound, or the certificates are unusable.
    #[error("cannot start the admin endpoint: {0}")]
    Io(#[from] io::Error),
}

/// Changes when the replica or the host stops, and is closed if it never starts.
type Stopped = watch::Receiver<()>;

/// The routes that need no credentials, and those that do.
struct Routes {
    public: Router,
    protected: Router,
    stopped: Stopped,
}

impl Admin {
    /// Creates the settings of an endpoint, which still needs credentials.
    pub fn new() -> Self {
        Self::default()
    }

    /// Requires one of these bearer tokens. All replicas must accept the first one, with which this
    /// replica reads their dashboards. Empty tokens are skipped, and the endpoint refuses to start
    /// if none remains.
    ///
    /// The command-line tool and the dashboard also use a token as a
    /// [secret](Tls::from_secrets), to encrypt their connections to other hosts. That requires the
    /// endpoint's [own port](Self::serve), the feature `tls-ring` or another crypto provider, and
    /// 32 random characters. They otherwise refuse to send the token, unless you opt out with
    /// `--allow-plain-text` and `allow_plain_text`. Other clients can use plain HTTP.
    pub fn tokens(mut self, tokens: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let tokens = tokens.into_iter().map(Into::into).filter(|token: &String| !token.is_empty());
        self.tokens.get_or_insert_default().extend(tokens);
        self
    }

    /// Requires TLS on the endpoint's [own port](Self::serve), and a client certificate unless both
    /// `tls` allows anonymous clients and there are [`tokens`](Self::tokens). The same port still
    /// serves `/health`, `/ready` and `/metrics` without TLS, because probes have no certificate.
    /// The metrics include the [expiry](crate::register_certificate_metric) of the certificate.
    ///
    /// ```no_run
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let builder = Replica::<Counter>::builder(1);
    /// # let admin = littleraft_admin::Admin::new();
    /// let tls = littleraft::config::Tls::from_files("replica.pem", "replica.key", "ca.pem");
    /// let builder = builder.tls(tls.clone());
    /// let admin = admin.tls(tls);
    /// # Ok(())
    /// # }
    /// ```
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Lets the endpoint start without credentials. Anyone who can reach it can then change the
    /// cluster and download its data, so use this only behind your own authentication.
    pub fn allow_unauthenticated(mut self) -> Self {
        self.allows_unauthenticated = true;
        self
    }

    /// Lets the dashboard send its token to other hosts unencrypted. It otherwise cannot read the
    /// members whose endpoints [cannot encrypt](Self::tokens).
    pub fn allow_plain_text(mut self) -> Self {
        self.allows_plain_text = true;
        self
    }

    /// Adds the replica's metrics to the application's `registry`, and serves all of them.
    pub fn registry(mut self, registry: &Registry) -> Self {
        self.registry = registry.clone();
        self
    }

    /// Serves the endpoint of the replica that `builder` starts at `address`, on a thread of its
    /// own. It responds from now on, and its port is closed when the replica stops.
    ///
    /// The replica [announces](littleraft::membership::Member::admin_port) the port, so that the
    /// command-line tool and the dashboard find all members. The port must be reachable at the host
    /// of the peer address.
    ///
    /// # Errors
    /// Returns an error if there are no credentials, or the address cannot be bound.
    pub fn serve<M: RawStateMachine>(
        self,
        builder: Builder<M>,
        address: impl ToSocketAddrs,
    ) -> Result<Builder<M>, ServeError> {
        self.serve_on(builder, TcpListener::bind(address)?)
    }

    /// Like [`serve`](Self::serve), on a listener that is already bound.
    ///
    /// # Errors
    /// Returns an error if there are no credentials, or the certificates are unusable.
    pub fn serve_on<M: RawStateMachine>(
        self,
        builder: Builder<M>,
        listener: TcpListener,
    ) -> Result<Builder<M>, ServeError> {
        self.prepare_own_port()?;
        let (builder, routes) = self.routes(builder)?;
        let replica = builder.weak_replica();
        let port = listener.local_addr()?.port();
        let announce = announce_port(move || replica.upgrade(), port);
        let mut stopped = routes.stopped.clone();
        self.into_server(routes).spawn(listener, async move {
            tokio::spawn(announce);
            drop(stopped.changed().await);
        })?;
        Ok(builder)
    }

    /// Returns the endpoint of the replica that `builder` starts as a router. Its dashboard shows
    /// the view of this replica, and the command-line tool needs the endpoints of all members, each
    /// with its path, as in `127.0.0.1:8001/admin`.
    ///
    /// An open dashboard is a response that ends only when the replica stops, so limit the time
    /// that a graceful shutdown waits for this router.
    ///
    /// ```no_run
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let builder = Replica::builder(1);
    /// let tokens = littleraft_admin::read_tokens("admin-token")?;
    /// let (builder, admin) = littleraft_admin::Admin::new().tokens(tokens).attach(builder)?;
    /// let replica = builder.start(Counter::default)?;
    /// let routes: axum::Router = axum::Router::new().nest("/admin", admin);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns an error if there are no tokens, or if [`tls`](Self::tls) is set. A router cannot
    /// see client certificates, so if your server verifies them, call
    /// [`allow_unauthenticated`](Self::allow_unauthenticated).
    pub fn attach<M: RawStateMachine>(
        self,
        builder: Builder<M>,
    ) -> Result<(Builder<M>, Router), ServeError> {
        if self.tls.is_some() {
            return Err(ServeError::TlsInRouter);
        }
        self.check_credentials()?;
        let (builder, routes) = self.routes(builder)?;
        Ok((builder, routes.public.merge(routes.protected)))
    }

    fn check_credentials(&self) -> Result<(), ServeError> {
        match &self.tokens {
            Some(tokens) if !tokens.is_empty() => Ok(()),
            None if self.tls.is_some() || self.allows_unauthenticated => Ok(()),
            _ => Err(ServeError::NoCredentials),
        }
    }

    /// Checks the credentials and the certificates, and registers the expiry of the latter.
    fn prepare_own_port(&self) -> Result<(), ServeError> {
        self.check_credentials()?;
        if let Some(tls) = &self.tls {
            if tls.has_secret() {
                return Err(ServeError::SecretAsTls);
            }
            tls.check()?;
            register_certificate_metric("admin", tls, &self.registry)?;
        }
        Ok(())
    }

    fn into_server(self, routes: Routes) -> Server {
        let needs_certificate = self.tokens.is_none() && !self.allows_unauthenticated;
        let encryption = match self.tls {
            Some(tls) => Encryption::Required { tls, needs_certificate },
            None => Encryption::WithTokens(self.tokens.unwrap_or_default()),
        };
        Server::new(routes, encryption)
    }

    /// Adds the limits and the authentication of the command-line tool's API.
    fn protect(&self, api: Router) -> Router {
        let api = api.route_layer(DefaultBodyLimit::max(BODY_BYTES_MAX));
        let api = prioritize(api.route_layer(from_fn(limit_time)));
        auth::protect(api, self.tokens.as_deref().unwrap_or_default())
    }

    fn routes<M: RawStateMachine>(
        &self,
        builder: Builder<M>,
    ) -> Result<(Builder<M>, Routes), ServeError> {
        let (sender, stopped) = watch::channel(());
        let builder = register_metrics(builder, &self.registry)?.observer(move |event| {
            if let Event::Stopped(_) = event {
                sender.send_replace(());
            }
        });
        let target = Extension(Target::single(builder.weak_replica()));
        let tokens = self.tokens.as_deref().unwrap_or_default();
        let http = Http {
            tls: self.tls.clone(),
            token: tokens.first().cloned(),
            allows_plain_text: self.allows_plain_text,
        };
        let (builder, dashboard) = dashboard::attach(builder, http);
        let dashboard = auth::protect_dashboard(prioritize(dashboard), tokens);
        let api = api::routes::<M>().merge(data::routes::<M>()).route_layer(target.clone());
        let ready = probes::replica_routes::<M>().route_layer(target);
        let routes = Routes {
            public: probes::process_routes(self.registry.clone(), stopped.clone()).merge(ready),
            protected: self.protect(api).merge(dashboard),
            stopped,
        };
        Ok((builder, routes))
    }
}

async fn limit_time(request: Request, next: Next) -> Result<Response, ApiError> {
    let response = timeout(RESPONSE_TIMEOUT, next.run(request)).await;
    response.map_err(|_| ApiError::failed("the request timed out, and may or may not take effect"))
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").finish_non_exhaustive()
    }
}
