//! Tells what has happened to replicas, and why: from the records in their data directories, or from a simulated run.

mod details;
mod group;
mod look;
mod messages;
mod recording;
mod scenario;
#[cfg(test)]
mod tests;
mod votes;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use little_raft::record::playback::Record;
use little_raft::record::{self, Happened};
use little_raft_page::answers;
use little_raft_page::frame::Recording;
use little_raft_sim::{Histogram, Simulation};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::data_dir::{log_dir, recorded};
pub use recording::recording;

/// Play what replicas have recorded of their last hours, and show in a browser what happened and why. They may run meanwhile.
#[derive(Args, Clone, Debug)]
pub struct PlayArgs {
    /// The data directories of one or several replicas, as given to `serve`, or copies of them.
    #[arg(required_unless_present = "seed", value_name = "DIR")]
    pub data_dirs: Vec<PathBuf>,
    /// Play the simulator's run with this seed instead: a group under faults.
    #[arg(long, conflicts_with = "data_dirs")]
    pub seed: Option<u64>,
    /// Print what happened, a line each.
    #[arg(long)]
    pub text: bool,
    /// Print a test that ends the same processes and slows the same disks as before the last change of leader.
    #[arg(long, conflicts_with = "text")]
    pub test: bool,
}

/// The error that prevented it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PlayError {
    /// A record can't be played.
    #[error(transparent)]
    Record(#[from] record::PlayError),
    /// The output can't be written.
    #[error("can't print: {0}")]
    Print(#[from] io::Error),
    /// There is nothing to test.
    #[error(
        "these records have no new leader after the end of a process or a slow flush, and other faults can't be told from them"
    )]
    SameLeader,
    /// No browser can reach the page.
    #[error("can't show the page: {0}")]
    Serve(io::Error),
}

impl PlayError {
    /// Returns 1.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::FAILURE
    }
}

/// Shows all that has happened: on a page until this process is ended, or as text.
///
/// # Errors
/// If one of the directories has no record that this program can play.
pub fn run(args: &PlayArgs) -> Result<(), PlayError> {
    let records = records(args)?;
    let timeline = record::timeline_of(&records)?;
    if args.text {
        return print_timeline(&timeline);
    }
    let mut recording = recording(&records, &timeline)?;
    name(&mut recording, &args.data_dirs);
    if args.test {
        let script = scenario::script(&recording, &timeline);
        let script = script.ok_or(PlayError::SameLeader)?;
        return Ok(io::stdout().write_all(script.as_bytes())?);
    }
    serve(&recording).map_err(PlayError::Serve)
}

/// Names the replicas as their directories, which say more than ids.
fn name(recording: &mut Recording, data_dirs: &[PathBuf]) {
    let names = data_dirs.iter().filter_map(|dir| {
        let name = dir.file_name()?.to_string_lossy();
        let name = name.strip_suffix(".little-raft").unwrap_or(&name);
        Some((recorded(dir)?.replica.to_string(), name.to_owned()))
    });
    let names: BTreeMap<String, String> = names.collect();
    let different: BTreeSet<&String> = names.values().collect();
    if different.len() < data_dirs.len() {
        return;
    }
    let frames = recording.frames.iter_mut();
    for replica in frames.flat_map(|frame| &mut frame.replicas) {
        if let Some(name) = names.get(&replica.id) {
            replica.name.clone_from(name);
        }
    }
}

fn serve(recording: &Recording) -> io::Result<()> {
    let page = answers::play(recording);
    Runtime::new()?.block_on(async {
        let port = TcpListener::bind(("127.0.0.1", 0)).await?;
        let address = port.local_addr()?;
        writeln!(
            io::stdout(),
            "Watch it in a browser until Ctrl-C:\n  http://{address}"
        )?;
        axum::serve(port, answers::only_from_here(page, address)).await
    })
}

fn print_timeline(timeline: &[Happened]) -> Result<(), PlayError> {
    let mut out = BufWriter::new(io::stdout().lock());
    for happened in timeline {
        print(happened, &mut out)?;
    }
    Ok(out.flush()?)
}

/// Returns the records to play. [`recording`] makes of them what the page replays.
///
/// # Errors
/// If one of the directories has no record that this program can read.
pub fn records(args: &PlayArgs) -> Result<Vec<Record>, PlayError> {
    if let Some(seed) = args.seed {
        return Ok(simulated(seed));
    }
    let records = args.data_dirs.iter().map(|dir| Record::read(&log_dir(dir)));
    Ok(records.collect::<Result<_, _>>()?)
}

/// Runs this seed as the simulator's own program does.
fn simulated(seed: u64) -> Vec<Record> {
    let mut simulation =
        Simulation::new(Histogram::default, |chance| vec![chance.below(200) as u8]);
    simulation.options.record = true;
    simulation.run(seed).records
}

fn print(happened: &Happened, out: &mut impl Write) -> io::Result<()> {
    // To the millisecond, as the clocks of machines differ by more.
    let time = i128::from(happened.time) / 1_000_000 * 1_000_000;
    let time = OffsetDateTime::from_unix_timestamp_nanos(time).map_err(io::Error::other)?;
    let time = time.format(&Rfc3339).map_err(io::Error::other)?;
    writeln!(out, "{time} {}: {}", happened.replica, happened.event)
}
