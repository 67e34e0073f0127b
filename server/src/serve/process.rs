//! Process lifecycle: signal handling and tokio runtimes.

use littleraft::error::{JoinErrorKind, StartError, StopReason};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use super::{
    Monitoring, ServeError, certificate_expiry, full_member, joining, log_settings, log_stop,
    parent, witness,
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
    let mut config = Config::new(args)?;
    log_settings(&config);
    loop {
        let error = match run(&config, &outer, &stopping) {
            Ok(stop_reason) => return log_stop(stop_reason),
            Err(error) => error,
        };
        let ServeError::Start(StartError::NotAccepted(reason)) = &error else {
            return Err(error);
        };
        let kind = reason.kind();
        if kind == JoinErrorKind::OtherRole {
            let is_witness = config.is_witness;
            return Err(ServeError::RoleMismatch { is_witness });
        }
        config = joining::corrected(&config, &kind).ok_or(error)?;
        let id = config.id;
        let address = &config.peer_address;
        tracing::info!("joining the running cluster as member {id:x} at {address}");
    }
}

/// Runs the member with one ID, and returns the reason why its replica stopped, if any.
fn run(
    config: &Config,
    outer: &Runtime,
    stopping: &watch::Receiver<bool>,
) -> Result<Option<StopReason>, ServeError> {
    let monitoring = Monitoring::new(config);
    outer.block_on(async { certificate_expiry::watch(config, &monitoring.metrics) });
    if config.is_witness {
        api_runtime()?.block_on(witness(config, &monitoring, stopping.clone()))
    } else {
        let open = full_member::opener(config);
        full_member::serve(config, &monitoring, open, stopping)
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
    runtime.map_err(|source| ServeError::System { action: "start the runtime", source })
}

fn stop_signal() -> Result<watch::Receiver<bool>, ServeError> {
    use tokio::signal::unix::{SignalKind, signal};

    let failed = |source| ServeError::System { action: "listen for signals", source };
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
