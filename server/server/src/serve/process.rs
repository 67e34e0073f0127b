//! The life of the process. It outlives a replica that stops for damage: the member heals, and serves again.

use little_raft::heal::{Damage, HealError, Healing};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use super::{ServeError, expected, parent, run};
use crate::config::{Config, ServeArgs};

/// The fewest threads of the runtime: a storage read that blocks one thread must not block all others.
const RUNTIME_THREADS_MIN: usize = 4;

/// Serves until a signal asks to stop, or until a failure that no repair undoes.
pub(super) fn serve_and_heal(args: &ServeArgs) -> Result<(), ServeError> {
    let partition = args.exit_with_stdin.then(parent::obey);
    let cores = std::thread::available_parallelism().map_or(0, |count| count.get());
    // Each replica has a runtime of its own, whose end frees all that it had. This one only hears the signals.
    let outer = runtime(1)?;
    let stopping = outer.block_on(async { stop_signal() })?;
    loop {
        let mut config = Config {
            partition: partition.clone(),
            ..Config::new(args)?
        };
        expected::take_id(&mut config);
        let healing = config.healing.clone();
        let served =
            runtime(cores.max(RUNTIME_THREADS_MIN))?.block_on(run(config, stopping.clone()));
        let damage = served.as_ref().err().and_then(ServeError::damage);
        let Some((healing, damage)) = healing.zip(damage) else {
            return served;
        };
        if !outer.block_on(repair(healing, damage, stopping.clone())) {
            // A repair may end at any point.
            outer.shutdown_background();
            return served;
        }
    }
}

/// Returns whether the damaged data was moved aside before a signal came.
async fn repair(healing: Healing, damage: Damage, mut stopping: watch::Receiver<bool>) -> bool {
    let repairing = tokio::task::spawn_blocking(move || healing.repair(&damage));
    let repaired = tokio::select! {
        repaired = repairing => repaired.expect("a repair doesn't panic"),
        _ = stopping.wait_for(|stop| *stop) => return false,
    };
    match &repaired {
        Ok(()) | Err(HealError::Alone) => {}
        Err(why) => tracing::error!("this member can't heal: {why}"),
    }
    repaired.is_ok()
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
        // A second signal ends the process at once.
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        std::process::exit(1);
    });
    Ok(receiver)
}
