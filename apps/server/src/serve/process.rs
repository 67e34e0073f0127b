//! Process lifecycle: signal handling and tokio runtimes.

use littleraft::error::StopReason;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use super::member_id::{self, IdWatcher};
use super::{
    Monitoring, ServeError, certificate_expiry, conclude, full_member, log_settings, parent,
    witness,
};
use crate::config::{Config, ServeArgs};

/// The minimum number of worker threads, so that one blocking storage read does not stall all
/// requests.
const RUNTIME_THREADS_MIN: usize = 4;

/// Serves until a shutdown signal arrives or an unrepairable failure occurs.
pub(super) fn serve(args: &ServeArgs) -> Result<(), ServeError> {
    if args.exit_with_stdin {
        parent::watch_parent();
    }
    // Unlike the API's runtime, this runtime lives as long as the process.
    let outer = runtime(1)?;
    let stopping = outer.block_on(async { stop_signal() })?;
    let mut listed = None;
    loop {
        let mut config = Config::new(args)?;
        if let Some(listed) = listed.take().or_else(|| member_id::find(&config)) {
            member_id::adopt(&mut config, &listed);
        }
        let mut watcher = IdWatcher::default();
        let ended = run(&config, &outer, &mut watcher, &stopping)?;
        // Only the watcher stops the replica without a signal.
        if ended == Some(StopReason::Requested) {
            listed = watcher.finish(&config);
        }
        if listed.is_none() {
            return conclude(&config, ended);
        }
    }
}

/// Runs the member with one ID, and returns the reason why its replica stopped, if any.
fn run(
    config: &Config,
    outer: &Runtime,
    watcher: &mut IdWatcher,
    stopping: &watch::Receiver<bool>,
) -> Result<Option<StopReason>, ServeError> {
    log_settings(config);
    let monitoring = Monitoring::new(config);
    outer.block_on(async { certificate_expiry::watch(config, &monitoring.metrics) });
    if config.is_witness {
        api_runtime()?.block_on(witness(config, &monitoring, watcher, stopping.clone()))
    } else {
        let open = full_member::opener(config);
        full_member::serve(config, &monitoring, open, watcher, stopping)
    }
}

/// Returns a runtime for serving clients.
pub(super) fn api_runtime() -> Result<Runtime, ServeError> {
    let cores = std::thread::available_parallelism().map_or(0, |count| count.get());
    runtime(cores.max(RUNTIME_THREADS_MIN))
}

fn runtime(threads: usize) -> Result<Runtime, ServeError> {
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(threads).enable_all().build();
    runtime.map_err(|source| ServeError::System {
        action: "start the runtime",
        source,
    })
}

fn stop_signal() -> Result<watch::Receiver<bool>, ServeError> {
    use tokio::signal::unix::{SignalKind, signal};

    let failed = |source| ServeError::System {
        action: "listen for signals",
        source,
    };
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let (sender, receiver) = watch::channel(false);
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        sender.send_replace(true);
        // A second signal terminates the process immediately.
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        #[allow(clippy::exit, reason = "only the binary handles signals")]
        std::process::exit(1);
    });
    Ok(receiver)
}
