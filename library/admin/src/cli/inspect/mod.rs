//! The commands `log` and `state`, which print a replica's data without knowing its types.

mod directory;
mod entries;
mod message_pack;
mod paths;
mod text;

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write, stdout};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use littleraft::internal::read_with;
use littleraft_core::{Codec, Entry, LogId};
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;

use self::entries::EntryPrinter;
use super::Error;
use super::backup::backup_error;
use super::client::{Client, Target};
use super::download::Download;
use crate::dump::{LogHeader, Selection, StateHeader, read_batches, read_frame};
use crate::offline::Header;

const BUFFER_BYTES: usize = 64 << 10;

type Out = BufWriter<io::StdoutLock<'static>>;

/// The arguments of `log`.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct LogArgs {
    /// First index [default: the oldest that still exists]
    #[arg(long, value_name = "INDEX")]
    from: Option<u64>,
    /// Last index [default: the newest]
    #[arg(long, value_name = "INDEX")]
    to: Option<u64>,
    #[command(flatten)]
    replica: ReplicaArgs,
}

/// The arguments of `state`.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct StateArgs {
    /// Read this backup instead of a replica
    #[arg(long, value_name = "FILE", conflicts_with_all = ["data_dir", "group"])]
    backup: Option<PathBuf>,
    #[command(flatten)]
    replica: ReplicaArgs,
}

#[derive(clap::Args, Clone, Debug)]
struct ReplicaArgs {
    /// Read this data directory of a stopped replica, without changing it. That of a group is
    /// DIR/groups/ID/data
    #[arg(long, conflicts_with = "group")]
    data_dir: Option<PathBuf>,
    /// ID of the group, if the endpoints belong to hosts with groups
    #[arg(long, value_name = "ID")]
    group: Option<u64>,
    #[command(flatten)]
    target: Target,
}

impl ReplicaArgs {
    /// Connects to the healthiest replica among the endpoints, and names it. It never tries other
    /// hosts, because the user may be comparing this replica with them.
    async fn connect(&self) -> Result<Client, Error> {
        let client = self.target.probe(self.group).await?.into_client()?;
        eprintln!("reading replica {}", client.report().id);
        Ok(client)
    }
}

impl LogArgs {
    pub(super) async fn run(&self) -> Result<(), Error> {
        let selection = Selection { from: self.from.unwrap_or(0), to: self.to.unwrap_or(u64::MAX) };
        if let Some(dir) = self.replica.data_dir.clone() {
            return print(move |out| print_stored_log(&dir, selection, out)).await;
        }
        let request = serde_json::to_string(&selection).map_err(io::Error::from)?;
        let body = self.replica.connect().await?.open("/log", Some(request)).await?;
        print(move |out| print_sent_log(Download::new(body, "read the log"), selection, out)).await
    }
}

impl StateArgs {
    pub(super) async fn run(&self) -> Result<(), Error> {
        if let Some(file) = self.backup.clone() {
            let error = backup_error(&file);
            return print(move |out| print_backup(&file, out)).await.map_err(|cause| match cause {
                Error::Io(cause) => error(cause),
                other => other,
            });
        }
        if let Some(dir) = self.replica.data_dir.clone() {
            return print(move |out| print_stored_state(&dir, out)).await;
        }
        let body = self.replica.connect().await?.open("/state", None).await?;
        print(move |out| {
            let mut input = Download::new(body, "take a snapshot");
            let StateHeader { index } = read_header(&mut input)?;
            paths::print(index, BufReader::with_capacity(BUFFER_BYTES, input), out)
        })
        .await
    }
}

/// Runs `write` on a thread that may block. A reader such as `head` may close the output early.
async fn print(
    write: impl FnOnce(&mut Out) -> io::Result<()> + Send + 'static,
) -> Result<(), Error> {
    let printing = spawn_blocking(|| {
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, stdout().lock());
        write(&mut out).and_then(|()| out.flush())
    });
    match printing.await.map_err(io::Error::other)? {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

fn read_header<T: DeserializeOwned>(input: &mut impl BufRead) -> io::Result<T> {
    Ok(serde_json::from_slice(&read_frame(input)?.ok_or(ErrorKind::UnexpectedEof)?)?)
}

fn print_stored_log(dir: &Path, selection: Selection, out: &mut Out) -> io::Result<()> {
    let stored = directory::read(dir)?;
    let log = stored.reader();
    let header = LogHeader::new(&log, stored.restored().hard_state.commit_index);
    describe(header, selection)?;
    let mut printer = EntryPrinter::default();
    for entries in read_batches(&log, header.select(selection)) {
        entries?.iter().try_for_each(|entry| printer.print(entry, out))?;
    }
    Ok(())
}

fn print_sent_log(mut input: Download, selection: Selection, out: &mut Out) -> io::Result<()> {
    describe(read_header(&mut input)?, selection)?;
    let mut printer = EntryPrinter::default();
    while let Some(mut frame) = read_frame(&mut input)?.map(Bytes::from) {
        while !frame.is_empty() {
            printer.print(&Entry::decode(&mut frame).map_err(io::Error::other)?, out)?;
        }
    }
    Ok(())
}

/// Says which entries exist, and fails if none of them is selected.
fn describe(header: LogHeader, selection: Selection) -> io::Result<()> {
    let LogHeader { first, last, committed } = header;
    let text = if first > last {
        format!("the log is empty, and continues at index {first}")
    } else {
        format!("the log has the entries {first} to {last}, and the commit index is {committed}")
    };
    if header.select(selection).is_empty() {
        return Err(io::Error::other(format!("there is no such entry; {text}")));
    }
    eprintln!("{text}");
    Ok(())
}

fn print_backup(file: &Path, out: &mut Out) -> io::Result<()> {
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it must be a regular file, because it is read twice"));
    }
    let open = || {
        let mut input = File::open(file)?;
        Ok((Header::read(&mut input)?.position.index, input))
    };
    print_snapshot(open, out)
}

fn print_stored_state(dir: &Path, out: &mut Out) -> io::Result<()> {
    let stored = directory::read(dir)?;
    let snapshots = stored.snapshots();
    let Some(&position @ LogId { index, .. }) = snapshots.list().map_err(io::Error::other)?.last()
    else {
        let hint = "start the replica and use its endpoint, unless it keeps its state on disk";
        return Err(io::Error::other(format!("{} has no snapshot; {hint}", dir.display())));
    };
    let last = stored.restored().last;
    if index < last {
        eprintln!("the newest snapshot lacks the entries {} to {last}", index + 1);
    }
    print_snapshot(|| Ok((index, snapshots.at(position).map_err(io::Error::other)?)), out)
}

/// Reads a snapshot twice, so that nothing is printed if it is corrupt or has another encoding.
fn print_snapshot<R: Read + Send + 'static>(
    open: impl Fn() -> io::Result<(u64, R)>,
    out: &mut Out,
) -> io::Result<()> {
    let (_, checked) = read_with(open()?.1, |state| {
        Ok(message_pack::skip_all(BufReader::with_capacity(BUFFER_BYTES, state)))
    })?;
    checked.map_err(|_| {
        io::Error::other("the state is not MessagePack, so it is not that of a `StateMachine`")
    })?;
    let (index, input) = open()?;
    read_with(input, |state| {
        paths::print(index, BufReader::with_capacity(BUFFER_BYTES, state), out)
    })
    .map(drop)
}
