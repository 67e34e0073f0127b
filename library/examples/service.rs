//! A service registry with an HTTP API. Each process runs one replica.
use std::collections::BTreeMap;
use std::env;
use std::error::Error;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use littleraft::error::StopReason;
use littleraft::request::Leadership;
use littleraft::{Context, Replica, StateMachine};
use littleraft_dashboard::Dashboard;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// The replicated state.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Registry {
    services: BTreeMap<String, Service>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Service {
    address: SocketAddr,
    healthy: bool,
    expires: SystemTime,
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Register {
        name: String,
        address: SocketAddr,
        ttl_secs: u32,
    },
    SetHealth {
        name: String,
        healthy: bool,
    },
}

impl StateMachine for Registry {
    type Command = Command;
    /// Whether the name was registered before the command.
    type Response = bool;

    fn apply(&mut self, command: Command, context: &Context) -> bool {
        match command {
            Command::Register {
                name,
                address,
                ttl_secs,
            } => {
                let service = Service {
                    address,
                    healthy: true,
                    expires: context.time + Duration::from_secs(ttl_secs.into()),
                };
                self.services.insert(name, service).is_some()
            }
            Command::SetHealth { name, healthy } => {
                let service = self.services.get_mut(&name);
                service.map(|service| service.healthy = healthy).is_some()
            }
        }
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        self.services.values().map(|service| service.expires).min()
    }

    fn on_timer(&mut self, context: &Context) {
        self.services
            .retain(|_, service| service.expires > context.time);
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
    let address = replica.read(move |registry| {
        let service = registry.services.get(&name)?;
        service.healthy.then_some(service.address)
    });
    address.await.map(Json).map_err(unavailable)
}

fn unavailable(error: impl Error) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

/// Checks the health of all services once per second, while this replica is the leader.
async fn monitor(replica: &Replica<Registry>) -> Result<(), StopReason> {
    loop {
        let leadership = replica.leadership().await?;
        println!("monitor: started in term {}", leadership.term());
        let work = async {
            loop {
                if let Err(error) = check_health(replica, &leadership).await {
                    eprintln!("monitor: {error}");
                }
                sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::select! {
            lost = leadership.lost() => lost?,
            () = work => {}
        }
    }
}

async fn check_health(
    replica: &Replica<Registry>,
    leadership: &Leadership<Registry>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    for (name, service) in replica.read(|registry| registry.services.clone()).await? {
        let connect = timeout(Duration::from_secs(1), TcpStream::connect(service.address));
        let healthy = matches!(connect.await, Ok(Ok(_)));
        if healthy != service.healthy {
            let command = Command::SetHealth { name, healthy };
            leadership.propose(command).await?;
        }
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt::init();
    let mut args = env::args().skip(1);
    let id: u64 = args
        .next()
        .ok_or("usage: ID [MEMBER_ADDRESS...]")?
        .parse()?;
    let seeds: Vec<String> = args.collect();

    let raft_address = |id: u64| format!("127.0.0.1:{}", 7000 + id);
    let builder = Replica::builder(id).data_dir(format!("data-{id}"));
    let builder = if seeds.is_empty() {
        builder.members([1, 2, 3].map(|id| (id, raft_address(id))))
    } else {
        builder.join(seeds).address(raft_address(id))
    };
    let dashboard = Dashboard::new().peers((9001..=9003).map(|n| format!("http://127.0.0.1:{n}")));
    let builder = dashboard.serve(builder, format!("127.0.0.1:{}", 9000 + id))?;
    let replica = builder.start(Registry::default)?;

    let routes = Router::new()
        .route("/", post(execute))
        .route("/{name}", get(lookup))
        .with_state(replica.clone());
    let listener = TcpListener::bind(format!("127.0.0.1:{}", 8000 + id)).await?;
    println!("replica {id} serves http://{}", listener.local_addr()?);

    // `monitor` ends if the replica stops, for example because its disk has failed.
    let result: Result<(), Box<dyn Error>> = tokio::select! {
        result = axum::serve(listener, routes) => result.map_err(Into::into),
        result = monitor(&replica) => result.map_err(Into::into),
        result = tokio::signal::ctrl_c() => result.map_err(Into::into),
    };
    // Transfers leadership first, and returns the cause if the replica has failed.
    replica.stop().await?;
    result
}
