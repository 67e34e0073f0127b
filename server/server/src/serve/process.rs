//! Process lifecycle: signal handling and tokio runtimes.

use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use super::{
    Monitoring, ServeError, certificate_expiry, conclude, full_member, log_settings, member_id,
    parent, witness,
};
use crate::config::{Config, ServeArgs};

/// The minimum number of worker threads, so that one blocking storage read does not stall all
/// requests.
const RUNTIME_THREADS_MIN: usize = 4;

/// Serves until a shutdown signal arrives or an unrepairable failure occurs.
pub(super) fn serve(args: &ServeArgs) -> Result<(), ServeError> {
    let partition = args.exit_with_stdin.then(parent::watch_parent);
    // Unlike the API's runtime, this runtime lives as long as the process.
    let outer = runtime(1)?;
    let stopping = outer.block_on(async { stop_signal() })?;
    let mut config = Config {
        partition,
        ..Config::new(args)?
    };
    member_id::take_id(&mut config);
    log_settings(&config);
    let monitoring = Monitoring::new(&config);
    outer.block_on(async { certificate_expiry::watch(&config, &monitoring.metrics) });
    let ended = if config.is_witness {
        api_runtime()?.block_on(witness(&config, &monitoring, stopping))?
    } else {
        full_member::serve(
            &config,
            &monitoring,
            full_member::opener(&config),
            &stopping,
        )?
    };
    conclude(&config, ended)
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
        std::process::exit(1);
    });
    Ok(receiver)
}
