//! The `demo` command, which runs a local three-process cluster and a guided tour.

pub mod client;
mod controls;
mod error;
mod formatting;
pub mod group;
mod keys;
pub mod ledger;
mod page;
mod reconfigure;
pub mod replicas;
mod screen;
mod tour;
mod watch;
pub mod writer;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::Args;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub use error::DemoError;
use keys::{KeyCommand, Keys};
use page::Page;
use replicas::{COUNT, Replicas};
use screen::{Screen, bold, dim};
use tour::{Measurements, Tour};
use watch::DemoState;
use writer::{Pace, SHORT_TIMEOUT, Writer};

/// Start a local three-replica cluster and run a guided tour.
#[derive(Args, Clone, Debug)]
pub struct DemoArgs {
    /// Directory for the replicas' data [default: a temporary directory that is removed on exit]
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Exit after the tour, even when running in a terminal.
    #[arg(long)]
    pub tour: bool,
    /// Skip the tour and control the cluster from the dashboard or keyboard. Press Ctrl-C to exit.
    #[arg(long, conflicts_with_all = ["tour", "json"])]
    pub no_tour: bool,
    /// Print the results as a JSON object, and write the tour to standard error.
    #[arg(long)]
    pub json: bool,
}

/// The light write load that keeps the cluster active after the tour.
const IDLE_PACE: Pace = Pace {
    lanes: 4,
    pause: Duration::from_millis(20),
    patience: SHORT_TIMEOUT,
};

/// Runs the demo.
///
/// # Errors
/// Returns an error if the demo cannot start, a step fails, or the user interrupts the tour.
pub fn run(args: &DemoArgs) -> Result<(), DemoError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(system("start the runtime"))?;
    runtime.block_on(play(args))
}

async fn play(args: &DemoArgs) -> Result<(), DemoError> {
    let program = std::env::current_exe().map_err(system("locate the current executable"))?;
    let mut signals = Signals::listen()?;
    let folder = WorkDir::open(args.dir.as_deref())?;
    let replicas = Replicas::new(&program, &folder.path, &[]).map_err(folder.unusable())?;
    let stage = DemoState::new(replicas, Screen::new(args.json));
    let mut keys = Keys::listen();
    let stays = args.no_tour || !args.tour && keys.has_terminal() && stage.screen.is_live();
    let page = Page::serve(&stage).await?;
    introduce(&stage, &program, &page.url);

    let watcher = tokio::spawn(Arc::clone(&stage).watch());
    let mut tour = Tour::new(Arc::clone(&stage), &run_prefix());
    let result = tokio::select! {
        result = tour.play(!args.no_tour) => result,
        () = ends(&mut signals, &mut keys) => Err(DemoError::Interrupted),
    };
    if result.is_ok() && stays {
        tokio::select! {
            () = stay(&stage, &mut keys, args.no_tour) => {}
            () = signals.any() => {}
        }
    }
    watcher.abort();
    stage.screen.close();
    stage.replicas().kill_all();
    drop(keys);
    if args.json {
        // Ignore errors from writing the output, because the exit code also indicates whether the
        // demo failed.
        let _ = writeln!(
            io::stdout(),
            "{}",
            json(&tour.figures, result.as_ref().err())
        );
    }
    match result {
        // Keep the directory for debugging.
        Err(error) if !matches!(error, DemoError::Interrupted) => Err(error),
        result => folder.close().and(result),
    }
}

fn introduce(stage: &DemoState, program: &Path, page: &str) {
    let replicas = stage.replicas();
    let mut text = bold(
        "Little Raft: three replicas, each a separate process with its own data directory and \
         ports",
    );
    for which in 0..COUNT {
        let (address, dir) = (replicas.client_address(which), replicas.data_dir(which));
        text += &format!("\n  {}  http://{address}  {}", which + 1, dir.display());
    }
    let all: Vec<String> = (0..COUNT)
        .map(|which| replicas.client_address(which))
        .collect();
    let (all, program) = (all.join(","), formatting::shortest(program));
    if cfg!(debug_assertions) {
        text += "\nThis is a debug build, so its throughput is much lower than with `--release`.";
    }
    text += &format!("\nOpen the dashboard:\n  {}", bold(page));
    text += "\nTry it from another terminal:";
    text += &format!("\n  ETCDCTL_API=3 etcdctl --endpoints={all} put greeting hello");
    text += &format!("\n  {} --endpoints={all} get greeting", program.display());
    stage.screen.say(&text);
}

async fn ends(signals: &mut Signals, keys: &mut Keys) {
    let quits = async { while keys.next_command().await != KeyCommand::Quit {} };
    tokio::select! {
        () = signals.any() => {}
        () = quits => {}
    }
}

/// Handles keyboard commands after the tour.
async fn stay(stage: &DemoState, keys: &mut Keys, is_quiet: bool) {
    stage.screen.say(&bold("\nYour turn"));
    if is_quiet {
        stage.screen.say(
            "Write a key in the dashboard, then kill or pause a replica and watch the \
                 leader change.",
        );
    } else {
        stage.screen.say(
            "Clients keep writing at 200 writes/s. Kill or pause replicas to see failover in \
             action.",
        );
        *stage.writer() = Some(Writer::start(&stage.clients, &run_prefix(), IDLE_PACE));
    }
    stage.controls_enabled.store(true, Ordering::Relaxed);
    stage.screen.footer(&dim(
        "\n  k1 kills replica 1, p1 pauses it, c1 resumes it, r1 restarts it; q quits\n",
    ));
    loop {
        match keys.next_command().await {
            KeyCommand::Quit => return,
            KeyCommand::Act(action, which) => {
                let (Ok(text) | Err(text)) = stage.act(action, which);
                stage.screen.say(&text.en);
            }
        }
    }
}

fn json(figures: &Measurements, error: Option<&DemoError>) -> serde_json::Value {
    let ms = |time: Option<Duration>| time.map(|time| (time.as_secs_f64() * 1e4).round() / 10.0);
    let mut object = serde_json::json!({
        "writes": figures.writes,
        "acknowledged": figures.acknowledged,
        "lost": figures.lost,
        "failover_ms": ms(figures.failover),
        "restart_catch_up_ms": ms(figures.catch_up),
        "linearizable_reads": figures.linearizable_reads,
        "join_ms": ms(figures.join),
        "replace_ms": ms(figures.replace),
        "transfer_ms": ms(figures.transfer),
        "ok": error.is_none(),
    });
    if let Some(error) = error {
        object["error"] = error.to_string().into();
    }
    object
}

/// Returns a unique key prefix, because the directory may contain data from an earlier run.
fn run_prefix() -> String {
    format!("demo/{:016x}/", replicas::random())
}

fn system(action: &'static str) -> impl Fn(std::io::Error) -> DemoError {
    move |source| DemoError::System { action, source }
}

/// Handlers for the signals that request a graceful shutdown.
struct Signals([Signal; 3]);

impl Signals {
    fn listen() -> Result<Self, DemoError> {
        let listen = |kind| signal(kind).map_err(system("install signal handlers"));
        Ok(Self([
            listen(SignalKind::interrupt())?,
            listen(SignalKind::terminate())?,
            listen(SignalKind::hangup())?,
        ]))
    }

    async fn any(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}

/// The directory that holds the replicas' data and logs.
struct WorkDir {
    path: PathBuf,
    temporary: bool,
}

impl WorkDir {
    fn open(given: Option<&Path>) -> Result<Self, DemoError> {
        let (path, temporary) = match given {
            Some(path) => (path.to_path_buf(), false),
            None => {
                let name = format!("little-raft-demo-{:016x}", replicas::random());
                (std::env::temp_dir().join(name), true)
            }
        };
        let folder = Self { path, temporary };
        fs::create_dir_all(&folder.path).map_err(folder.unusable())?;
        Ok(folder)
    }

    fn unusable(&self) -> impl Fn(std::io::Error) -> DemoError {
        let path = self.path.clone();
        move |source| DemoError::WorkDir {
            path: path.clone(),
            source,
        }
    }

    fn close(self) -> Result<(), DemoError> {
        if self.temporary {
            fs::remove_dir_all(&self.path).map_err(self.unusable())?;
        }
        Ok(())
    }
}
