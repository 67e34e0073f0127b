//! The stock of a shop: an HTTP service in several processes.
use std::collections::BTreeMap;
use std::time::Duration;
use std::{env, error};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use little_raft::Replica;
use little_raft::typed::{Machine, Typed};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

/// The number of each thing in stock. All replicas have it.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Stock {
    counts: BTreeMap<String, u64>,
}

/// A change of the stock.
#[derive(Serialize, Deserialize)]
enum Change {
    Deliver { item: String, count: u64 },
    Sell { item: String, count: u64 },
}

impl Machine for Stock {
    type Command = Change;
    /// The number that is left. If there isn't enough, nothing is sold.
    type Response = Option<u64>;

    fn apply(&mut self, change: Change, _time: u64) -> Option<u64> {
        let (item, left) = match change {
            Change::Deliver { item, count } => {
                let there = self.counts.get(&item).unwrap_or(&0);
                let left = there.saturating_add(count);
                (item, left)
            }
            Change::Sell { item, count } => {
                let left = self.counts.get(&item)?.checked_sub(count)?;
                (item, left)
            }
        };
        self.counts.insert(item, left);
        Some(left)
    }
}

type Shop = Replica<Typed<Stock>>;
type Answer = Result<Json<Option<u64>>, (StatusCode, String)>;

async fn change(State(shop): State<Shop>, Json(change): Json<Change>) -> Answer {
    let changed = shop.submit(&change, Duration::from_secs(10)).await;
    changed.map(|it| Json(it.response)).map_err(unavailable)
}

async fn show(State(shop): State<Shop>, Path(item): Path<String>) -> Answer {
    let read = shop.read(move |stock| stock.counts.get(&item).copied());
    read.await.map(Json).map_err(unavailable)
}

fn unavailable(error: impl error::Error) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn error::Error>> {
    tracing_subscriber::fmt::init();
    let mut arguments = env::args().skip(1);
    let id = arguments.next().ok_or("name the number of this replica")?;
    let at = |id: u64| (id, format!("127.0.0.1:700{id}"));
    let replica = Replica::builder(id.parse::<u64>()?).data_dir(format!("data-{id}"));
    let replica = match arguments.next() {
        // The first three bootstrap the group.
        None => replica.members([1, 2, 3].map(at)),
        // Any member accepts new ones.
        Some(member) => replica.join(member).address(format!("127.0.0.1:700{id}")),
    };
    let shop = replica.start(Typed(Stock::default()))?;
    let stopped = shop.status_when(|status| status.stopped.is_some());

    let routes = Router::new()
        .route("/", post(change))
        .route("/{item}", get(show))
        .with_state(shop);
    let listener = TcpListener::bind(format!("127.0.0.1:800{id}")).await?;
    println!("replica {id} answers at http://{}", listener.local_addr()?);
    // If its disk fails, for example, a replica stops, and the log says why.
    let end = async { drop(stopped.await) };
    axum::serve(listener, routes)
        .with_graceful_shutdown(end)
        .await?;
    Err("the replica has stopped".into())
}
