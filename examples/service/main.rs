//! A service registry with an HTTP API. Each process runs one replica.
//!
//! Create a secret for the replicas and a token for the admin endpoint, and start three replicas,
//! each in its own terminal. They store their data in `data-1` to `data-3`, and the leader prints
//! `monitor: started`. The registry's own HTTP API has no authentication.
//!
//! ```sh
//! (umask 077 && openssl rand -hex 32 > cluster-secret && openssl rand -hex 32 > admin-token)
//! cargo run --example service -- 1
//! cargo run --example service -- 2
//! cargo run --example service -- 3
//! ```
//!
//! Register a service through any replica, look it up, and watch for the next change. A
//! registration expires after a minute unless it is repeated, and the leader removes it as soon as
//! nothing listens at its address. The response is `false` for a new name, and `true` for a
//! renewal. Here, the service is a web server:
//!
//! ```sh
//! python3 -m http.server --bind 127.0.0.1 8080 &
//! curl 127.0.0.1:8001 --json '{"Register": {"name": "web", "address": "127.0.0.1:8080"}}'
//! curl 127.0.0.1:8002/web       # "127.0.0.1:8080"
//! curl 127.0.0.1:8003/watch/0   # [1,{"web":"127.0.0.1:8080"}], so the next watch is /watch/1
//! ```
//!
//! Kill any replica, and the other two continue. Restart it, and it catches up, even if you have
//! deleted its directory. The dashboard is at <http://127.0.0.1:9001/dashboard>, with the token as
//! the password. The tutorial `library/littleraft/guide/service.md` builds this program in steps.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use littleraft::config::Tls;
use littleraft::request::Leadership;
use littleraft::{Context, Replica, StateMachine};
use littleraft_admin::{Admin, read_tokens, shutdown_signal};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

const LEASE: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
struct Registry {
    version: u64,
    services: BTreeMap<String, SocketAddr>,
    deadlines: BTreeMap<String, SystemTime>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)] // Rejects a request that only a later release understands.
enum Command {
    Register { name: String, address: SocketAddr },
    Remove { name: String },
}

impl StateMachine for Registry {
    type Command = Command;
    /// Whether the name was registered before the command.
    type Response = bool;

    fn next_deadline(&self) -> Option<SystemTime> {
        self.deadlines.values().min().copied()
    }

    fn on_timer(&mut self, context: &Context) {
        self.version += 1;
        let deadlines = &mut self.deadlines;
        deadlines.retain(|_, deadline| *deadline > context.time);
        self.services.retain(|name, _| deadlines.contains_key(name));
    }

    fn apply(&mut self, command: Command, context: &Context) -> bool {
        self.version += 1;
        match command {
            Command::Register { name, address } => {
                self.deadlines.insert(name.clone(), context.time + LEASE);
                self.services.insert(name, address).is_some()
            }
            Command::Remove { name } => {
                self.deadlines.remove(&name);
                self.services.remove(&name).is_some()
            }
        }
    }
}

type HttpResult<T> = Result<Json<T>, (StatusCode, String)>;

async fn execute(
    State(replica): State<Replica<Registry>>,
    Json(command): Json<Command>,
) -> HttpResult<bool> {
    let response = replica.propose(command).await;
    response.map(Json).map_err(unavailable)
}

async fn lookup(
    State(replica): State<Replica<Registry>>,
    Path(name): Path<String>,
) -> HttpResult<Option<SocketAddr>> {
    let address = replica.read(move |registry| registry.services.get(&name).copied());
    address.await.map(Json).map_err(unavailable)
}

async fn watch(
    State(replica): State<Replica<Registry>>,
    Path(seen): Path<u64>,
) -> HttpResult<(u64, BTreeMap<String, SocketAddr>)> {
    let changed = replica.read_when(move |registry| (registry.version > seen).then_some(()));
    if let Ok(result) = timeout(Duration::from_secs(10), changed).await {
        result.map_err(unavailable)?;
    }
    let current = replica.read(|registry| (registry.version, registry.services.clone()));
    current.await.map(Json).map_err(unavailable)
}

fn unavailable(error: impl Error) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

async fn monitor(replica: Replica<Registry>) {
    while let Ok(leadership) = replica.leadership().await {
        println!("monitor: started in term {}", leadership.term());
        loop {
            if let Err(error) = check_services(&replica, &leadership).await {
                eprintln!("monitor: {error}");
            }
            tokio::select! {
                _ = leadership.lost() => break,
                () = sleep(Duration::from_secs(1)) => {}
            }
        }
    }
}

async fn check_services(
    replica: &Replica<Registry>,
    leadership: &Leadership<Registry>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    for (name, address) in replica.read(|registry| registry.services.clone()).await? {
        let connect = timeout(Duration::from_secs(1), TcpStream::connect(address));
        if !matches!(connect.await, Ok(Ok(_))) {
            leadership.propose(Command::Remove { name }).await?;
        }
    }
    Ok(())
}

fn split_list(list: &str) -> impl Iterator<Item = &str> {
    list.trim().split_terminator(',').map(str::trim)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt::init();
    let mut args = std::env::args().skip(1);
    let id = args.next().and_then(|id| id.parse().ok());
    let Some(id @ 1..=999) = id else {
        return Err("the first argument must be a replica id from 1 to 999".into());
    };

    let setting = |name, default: &str| std::env::var(name).unwrap_or(default.into());
    let local = |port: u64| format!("127.0.0.1:{}", port + id);
    let members = setting("MEMBERS", "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003");
    let address = setting("RAFT_ADDRESS", &local(7000));
    let builder = Replica::builder(id)
        .data_dir(setting("DATA_DIR", &format!("data-{id}")))
        .listen(setting("RAFT_LISTEN", &address))
        .tls(Tls::from_secret_file(setting("SECRET_FILE", "cluster-secret")));
    let builder = match args.next() {
        Some(addresses) => builder.join(split_list(&addresses)).address(address),
        None => builder.members((1..).zip(split_list(&members))),
    };
    let admin = Admin::new().tokens(read_tokens(setting("TOKEN_FILE", "admin-token"))?);
    let builder = admin.serve(builder, setting("ADMIN_LISTEN", &local(9000)))?;
    let replica = builder.start(Registry::default)?;
    tokio::spawn(monitor(replica.clone()));

    let routes = Router::new()
        .route("/", post(execute))
        .route("/{name}", get(lookup))
        .route("/watch/{seen}", get(watch))
        .with_state(replica.clone());
    let listener = TcpListener::bind(setting("HTTP_LISTEN", &local(8000))).await;
    let listener = listener.map_err(|error| format!("cannot listen for HTTP: {error}"))?;
    println!("replica {id} serves http://{}", listener.local_addr()?);
    let shutdown = shutdown_signal(replica.clone())?;
    axum::serve(listener, routes).with_graceful_shutdown(shutdown).await?;
    // Returns the cause if the replica has failed.
    Ok(replica.stop().await?)
}
