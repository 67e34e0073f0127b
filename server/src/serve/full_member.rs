//! Runs a full member. The replica is started once and reopens the store after each repair.
//!
//! The API holds readers that keep the store file open. To release those readers before a repair,
//! the API runs on its own tokio runtime, which is dropped together with all of its tasks. A new
//! runtime is created each time the store is opened.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use littleraft::error::{StartError, StopReason};
use littleraft::status::Status;
use littleraft::{Builder, Replica};
use littleraft_admin::cli::Staging;
use littleraft_admin::step_down;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::process::api_runtime;
use super::startup::StartupGuard;
use super::{
    Monitoring, ServeError, api, joining, open_ports_early, replica_builder, serve_api, tokens,
};
use crate::api::unavailable;
use crate::config::Config;
use crate::data_dir::{self, store_file};
use crate::node::{can_continue, is_store_closed, wait_for_status};
use crate::store::{Reader, Store, StoreError};

/// How long the leadership transfer can delay the shutdown. Together with the grace period for
/// requests, it must fit in the 30 seconds that systemd and Kubernetes allow.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// State passed from the replica's store factory to the API. The API holds the lock on this state
/// while it is serving, so a repair cannot start until the API has released the store.
#[derive(Default)]
struct OpenStore {
    reader: Option<Reader>,
    /// The error that made the store fail or prevented it from opening. It is kept here because the
    /// replica retains only a summary of the error.
    failure: Option<ServeError>,
}

type Shared = Arc<Mutex<OpenStore>>;

/// Returns the function that opens the store in the data directory.
pub(super) fn opener(config: &Config) -> impl FnMut() -> Result<Store, ServeError> + use<> {
    let dir = config.data_dir.clone();
    move || {
        // The directory may have been deleted since the last call.
        data_dir::claim(&dir, false)?;
        Ok(Store::open_with_reserve(&store_file(&dir))?)
    }
}

/// Serves until a shutdown signal arrives or the replica stops permanently, in which case the
/// reason is returned.
pub(super) fn serve(
    config: &Config,
    monitoring: &Monitoring,
    open: impl FnMut() -> Result<Store, ServeError> + Send + 'static,
    stopping: &watch::Receiver<bool>,
) -> Result<Option<StopReason>, ServeError> {
    let mut runtime = api_runtime()?;
    let (mut startup, mut ports) = runtime.block_on(open_ports_early(config))?;
    super::check_peer_ports(config)?;
    finish_restore(config)?;
    data_dir::claim(&config.data_dir, false)?;
    let builder = replica_builder(config, monitoring);
    let mut first_tokens = Some(tokens(config)?);
    let shared = Shared::default();
    let starting = start(config, builder, open, &shared, &startup, stopping.clone());
    let Some(replica) = runtime.block_on(starting)? else {
        return Ok(None);
    };
    let stop_reason = loop {
        let opened = shared.lock();
        let is_running = !is_store_closed(&replica, &replica.status());
        if let Some(reader) = opened.reader.as_ref().filter(|_| is_running) {
            let tokens = first_tokens.take().map_or_else(|| tokens(config), Ok)?;
            monitoring.metrics.add_store(reader.clone(), config.quota_bytes);
            let stop_reason = runtime.block_on(async {
                let api = api(config, monitoring, &replica, reader.clone(), tokens);
                drop(startup);
                let failed = failed(&replica, reader);
                let draining = after_transfer(replica.clone(), stopping.clone());
                serve_api(config, api.into(), failed, ports, draining).await
            });
            drop(runtime);
            monitoring.metrics.remove_store();
            if *stopping.borrow() || !can_continue(&replica, reader) {
                break stop_reason;
            }
            runtime = api_runtime()?;
            (startup, ports) = runtime.block_on(open_ports_early(config))?;
        }
        drop(opened);
        let for_status = replica.clone();
        startup.serve_while_closed(unavailable::store_closed(move || for_status.status()));
        if !runtime.block_on(wait_for_store(&replica, stopping.clone())) {
            break None;
        }
    };
    // The replica can still fail here, while writing its remaining data.
    let stopped = replica.stop().wait();
    if replica.status().stopped == Some(StopReason::Removed) {
        return Ok(Some(StopReason::Removed));
    }
    match shared.lock().take_failure() {
        Some(error) => Err(error),
        None => Ok(stop_reason.or(stopped.err())),
    }
}

/// Completes an interrupted restore, or fails if it must be repeated.
fn finish_restore(config: &Config) -> Result<(), ServeError> {
    let finished = Staging::new(&config.data_dir).finish();
    finished.map_err(|source| ServeError::System { action: "use the data directory", source })
}

/// Passes on the shutdown signal once a leader has transferred leadership, so that the other
/// members do not depend on this one while it drains its requests.
fn after_transfer(
    replica: Replica<Store>,
    mut stopping: watch::Receiver<bool>,
) -> watch::Receiver<bool> {
    let (sender, draining) = watch::channel(false);
    tokio::spawn(async move {
        drop(stopping.wait_for(|stop| *stop).await);
        let transfer = timeout(TRANSFER_TIMEOUT, step_down(&replica));
        if transfer.await.is_err() {
            tracing::warn!("the leadership transfer timed out after {TRANSFER_TIMEOUT:?}");
        }
        sender.send_replace(true);
    });
    draining
}

/// Starts the replica, and waits until it has entered its cluster or is waiting for a repair.
/// Returns `None` if a shutdown signal arrives first.
async fn start(
    config: &Config,
    builder: Builder<Store>,
    open: impl FnMut() -> Result<Store, ServeError> + Send + 'static,
    shared: &Shared,
    startup: &StartupGuard,
    mut stopping: watch::Receiver<bool>,
) -> Result<Option<Replica<Store>>, ServeError> {
    let (sender, mut started) = oneshot::channel();
    let for_replica = shared.clone();
    let thread = thread::Builder::new().name("start".into());
    let spawned =
        thread.spawn(move || drop(sender.send(start_replica(builder, open, for_replica))));
    spawned.map_err(|source| ServeError::System { action: "start the runtime", source })?;
    let started = tokio::select! {
        started = &mut started => started,
        _ = stopping.wait_for(|stop| *stop) => {
            // The store is being repaired, and a repair can safely be interrupted at any point.
            let failure = shared.lock().failure.take();
            match failure {
                Some(error) => return Err(error),
                None => started.await,
            }
        }
    };
    let map_error =
        |error: StartError| shared.lock().failure.take().unwrap_or_else(|| error.into());
    let started = started.expect("startup thread should not panic");
    let replica = started.map_err(map_error)?;
    let waited = joining::wait(config, &replica, startup, stopping).await;
    if waited.map_err(map_error)? {
        return Ok(Some(replica));
    }
    let failure = shared.lock().failure.take();
    failure.map_or(Ok(None), Err)
}

fn start_replica(
    builder: Builder<Store>,
    mut open: impl FnMut() -> Result<Store, ServeError> + Send + 'static,
    shared: Shared,
) -> Result<Replica<Store>, StartError> {
    let for_repair = shared.clone();
    let builder = builder.before_repair(move || {
        let mut opened = for_repair.lock();
        opened.failure = opened.take_failure();
    });
    builder.start_durable(move |_| match open() {
        Ok(store) => {
            let reader = Some(store.reader());
            *shared.lock() = OpenStore { reader, failure: None };
            Ok(store)
        }
        Err(error) => {
            let corrupt = match &error {
                ServeError::Store(error) => error.corruption(),
                _ => None,
            };
            let summary = corrupt.map_or_else(|| io::Error::other(error.to_string()), corruption);
            shared.lock().failure = Some(error);
            Err(summary)
        }
    })
}

fn corruption(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Waits until the API can no longer use this store. Returns the reason why the replica stopped, or
/// `None` if it is paused or being repaired, or if the store has failed while it is still running.
async fn failed(replica: &Replica<Store>, reader: &Reader) -> Option<StopReason> {
    let stopped = || wait_for_status(replica, |status| is_store_closed(replica, status));
    // Monitor the store directly, because the replica would not detect a store failure until the
    // next write.
    let error = tokio::select! {
        status = stopped() => return status.stopped,
        error = reader.failed() => error,
    };
    tracing::error!(%error, "the store has failed");
    if !matches!(error, StoreError::Corrupt { .. }) {
        return None;
    }
    replica.report_corruption(|store| {
        let found = store.reader().failure().and_then(|error| error.corruption());
        found.map_or(Ok(()), |text| Err(corruption(text)))
    });
    stopped().await.stopped
}

/// Waits for a repair or a pause to end. Returns `false` if the replica has stopped, or a shutdown
/// signal arrived.
async fn wait_for_store(replica: &Replica<Store>, mut stopping: watch::Receiver<bool>) -> bool {
    let is_over = |status: &Status| status.stopped.is_some() || !is_store_closed(replica, status);
    tokio::select! {
        status = wait_for_status(replica, is_over) => status.stopped.is_none(),
        _ = stopping.wait_for(|stop| *stop) => false,
    }
}

impl OpenStore {
    /// Releases the store and returns its error, if any.
    fn take_failure(&mut self) -> Option<ServeError> {
        let failure = self.reader.take().and_then(|reader| reader.failure());
        failure.map(ServeError::from).or(self.failure.take())
    }
}
