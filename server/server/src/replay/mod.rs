//! The `replay` command, which reconstructs what happened to replicas from their flight recordings
//! or from a simulated run.

mod cluster;
mod details;
mod messages;
mod names;
mod recording;
mod replica_view;
mod scenario;
#[cfg(test)]
mod tests;
mod votes;

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use little_raft_dashboard::frame::Recording;
use little_raft_dashboard::handlers;
use little_raft_tools::record::playback::Record;
use little_raft_tools::record::{self, TimedEvent, simulated};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::data_dir::log_dir;
use names::Names;
pub use recording::recording;

/// Replay the members' flight recordings of the last few hours and show them in a browser. The
/// members can keep running.
#[derive(Args, Clone, Debug)]
pub struct ReplayArgs {
    /// Data directories of one or more members (or copies of them), or a single file written by the
    /// simulator with --record.
    #[arg(required = true, value_name = "DIR")]
    pub data_dirs: Vec<PathBuf>,
    /// Print the events as text, one per line.
    #[arg(long)]
    pub text: bool,
    /// Print a test scenario that reproduces the crashes and slow disks before the last leader
    /// change.
    #[arg(long, conflicts_with = "text")]
    pub test: bool,
}

/// An error from replaying a recording.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PlayError {
    /// A recording cannot be replayed.
    #[error(transparent)]
    Record(#[from] record::PlayError),
    /// The output cannot be written.
    #[error("cannot write output: {0}")]
    Print(#[from] io::Error),
    /// The recordings contain no leader change to build a scenario from.
    #[error(
        "cannot generate a test: the recordings contain no leader change after a crash or a slow \
         fsync, which are the only faults that can be reproduced"
    )]
    SameLeader,
    /// The dashboard cannot be served.
    #[error("cannot serve the dashboard: {0}")]
    Serve(io::Error),
}

impl PlayError {
    /// Returns the exit code, which is always 1.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::FAILURE
    }
}

/// Prints the recorded events, or serves them on the dashboard until the process is terminated.
///
/// # Errors
///
/// Returns an error if a directory has no recording that this version can replay.
pub fn run(args: &ReplayArgs) -> Result<(), PlayError> {
    let (records, names) = read(&args.data_dirs)?;
    let timeline = record::timeline_of(&records)?;
    if args.text {
        return print_timeline(&timeline, &names);
    }
    let mut recording = recording(&records, &timeline)?;
    names.apply_to(&mut recording);
    if args.test {
        let script = scenario::script(&recording, &timeline);
        let script = script.ok_or(PlayError::SameLeader)?;
        return Ok(io::stdout().write_all(script.as_bytes())?);
    }
    serve(&recording).map_err(PlayError::Serve)
}

/// Reads the recordings and the member names.
fn read(paths: &[PathBuf]) -> Result<(Vec<Record>, Names), record::PlayError> {
    if let [file] = paths
        && file.is_file()
    {
        return Ok((simulated::read(file)?, Names::default()));
    }
    let records = paths.iter().map(|dir| Record::read(&log_dir(dir)));
    let records: Vec<Record> = records.collect::<Result<_, _>>()?;
    let names = Names::of(paths, &records);
    Ok((records, names))
}

fn serve(recording: &Recording) -> io::Result<()> {
    let page = handlers::play(recording);
    Runtime::new()?.block_on(async {
        let port = TcpListener::bind(("127.0.0.1", 0)).await?;
        let address = port.local_addr()?;
        writeln!(
            io::stdout(),
            "Open this URL in a browser (Ctrl-C to quit):\n  http://{address}"
        )?;
        axum::serve(port, handlers::same_origin_only(page, address)).await
    })
}

fn print_timeline(timeline: &[TimedEvent], names: &Names) -> Result<(), PlayError> {
    let mut out = BufWriter::new(io::stdout().lock());
    for timed in timeline {
        print(timed, names, &mut out)?;
    }
    Ok(out.flush()?)
}

fn print(timed: &TimedEvent, names: &Names, out: &mut impl Write) -> io::Result<()> {
    // Truncate to milliseconds, because clock skew between hosts makes a finer resolution
    // meaningless.
    let time = i128::from(timed.time) / 1_000_000 * 1_000_000;
    let time = OffsetDateTime::from_unix_timestamp_nanos(time).map_err(io::Error::other)?;
    let time = time.format(&Rfc3339).map_err(io::Error::other)?;
    let event = format!("{}: {}", timed.replica, timed.event);
    writeln!(out, "{time} {}", names.in_text(&event))
}
