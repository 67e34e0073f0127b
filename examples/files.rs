//! A state machine that writes a directory of files through an async API.

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use littleraft::raw::{Encoding, InMemory, RawStateMachine, Snapshot};
use littleraft::{Context, Replica};
use tempfile::TempDir;
use tokio::runtime::Handle;

/// Numbered files, which are rebuilt from the snapshot and the log at every start.
struct Files {
    dir: TempDir,
    runtime: Handle,
}

/// A directory of hard links to the files. It is deleted when the snapshot is dropped.
struct Checkpoint(TempDir);

impl Files {
    fn path(&self, number: u64) -> PathBuf {
        self.dir.path().join(number.to_string())
    }
}

/// Replaces a file instead of overwriting it, so that a checkpoint keeps the old contents.
async fn replace(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    tokio::fs::write(&temporary, text).await?;
    tokio::fs::rename(temporary, path).await
}

impl RawStateMachine for Files {
    type Kind = InMemory;
    type Command = (u64, String);
    type Response = ();
    type Snapshot = Checkpoint;

    const COMMAND_ENCODING: Encoding<Self::Command> = Encoding::MESSAGE_PACK;

    fn apply(&mut self, (number, text): Self::Command, _: &Context) -> io::Result<()> {
        self.runtime.block_on(replace(&self.path(number), &text))
    }

    fn snapshot(&self) -> io::Result<Checkpoint> {
        let links = tempfile::tempdir()?;
        for file in fs::read_dir(&self.dir)? {
            let file = file?;
            fs::hard_link(file.path(), links.path().join(file.file_name()))?;
        }
        Ok(Checkpoint(links))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.dir = tempfile::tempdir()?;
        let mut header = [[0; 8]; 2];
        // An empty read marks the end, whereas a partial header is an error.
        while snapshot.read(&mut header[0][..1])? == 1 {
            snapshot.read_exact(&mut header.as_flattened_mut()[1..])?;
            let [number, length] = header.map(u64::from_le_bytes);
            let mut file = File::create(self.path(number))?;
            if io::copy(&mut snapshot.take(length), &mut file)? < length {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}

impl Snapshot for Checkpoint {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        for file in fs::read_dir(&self.0)? {
            let file = file?;
            let Ok(number) = file.file_name().to_string_lossy().parse() else {
                continue;
            };
            let header = [number, file.metadata()?.len()].map(u64::to_le_bytes);
            out.write_all(header.as_flattened())?;
            io::copy(&mut File::open(file.path())?, out)?;
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let start = || {
        let runtime = Handle::current();
        let builder = Replica::builder(1).members([(1, "127.0.0.1:7171")]);
        builder.data_dir(data.path()).start(move || Files {
            dir: tempfile::tempdir().expect("the temporary directory should be writable"),
            runtime: runtime.clone(),
        })
    };
    let replica = start()?;
    replica.propose((7, "hello".into())).await?;
    replica.take_snapshot().await?;
    replica.stop().await?;

    let replica = start()?;
    let file = replica.read(|files| File::open(files.path(7))).await??;
    println!("restored: {}", io::read_to_string(file)?);
    Ok(replica.stop().await?)
}
