//! Tells what has happened to replicas, and why: from the records in their data directories, or from a simulated run.

mod details;
mod group;
mod look;
mod messages;
mod names;
mod recording;
mod scenario;
#[cfg(test)]
mod tests;
mod votes;

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use little_raft_page::answers;
use little_raft_page::frame::Recording;
use little_raft_tools::record::playback::Record;
use little_raft_tools::record::{self, TimedEvent, simulated};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::data_dir::log_dir;
use names::Names;
pub use recording::recording;

/// Play what replicas have recorded of their last hours, and show in a browser what happened and why. They may run meanwhile.
#[derive(Args, Clone, Debug)]
pub struct PlayArgs {
    /// The data directories of one or several replicas, as given to `serve`, or copies of them. Or one file that the simulator has
    /// written with --record.
    #[arg(required = true, value_name = "DIR")]
    pub data_dirs: Vec<PathBuf>,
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
    let (records, names) = read(&args.data_dirs)?;
    let timeline = record::timeline_of(&records)?;
    if args.text {
        return print_timeline(&timeline, &names);
    }
    let mut recording = recording(&records, &timeline)?;
    names.put_into(&mut recording);
    if args.test {
        let script = scenario::script(&recording, &timeline);
        let script = script.ok_or(PlayError::SameLeader)?;
        return Ok(io::stdout().write_all(script.as_bytes())?);
    }
    serve(&recording).map_err(PlayError::Serve)
}

/// Returns the records to play, and the names of their members.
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

fn print_timeline(timeline: &[TimedEvent], names: &Names) -> Result<(), PlayError> {
    let mut out = BufWriter::new(io::stdout().lock());
    for timed in timeline {
        print(timed, names, &mut out)?;
    }
    Ok(out.flush()?)
}

fn print(timed: &TimedEvent, names: &Names, out: &mut impl Write) -> io::Result<()> {
    // To the millisecond, as the clocks of machines differ by more.
    let time = i128::from(timed.time) / 1_000_000 * 1_000_000;
    let time = OffsetDateTime::from_unix_timestamp_nanos(time).map_err(io::Error::other)?;
    let time = time.format(&Rfc3339).map_err(io::Error::other)?;
    let event = format!("{}: {}", timed.replica, timed.event);
    writeln!(out, "{time} {}", names.in_text(&event))
}
