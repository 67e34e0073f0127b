//! A counter that stores its state in a file, so that a restart does not replay the log.
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use littleraft::error::StartError;
use littleraft::raw::{
    Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine,
};
use littleraft::{Context, Replica};
use littleraft_admin::offline::{Restoration, restore_cluster};

#[derive(Default)]
struct Counter {
    total: u64,
    /// The arguments of the last commit.
    stored: Option<(LogId, LibraryState)>,
    dir: PathBuf,
    applied_since_start: u64,
}

impl Counter {
    /// Opens the state in `dir`, and distinguishes corruption from I/O errors.
    fn open(dir: &Path) -> io::Result<Self> {
        // A killed process may not have synced the directory.
        sync_dir(dir)?;
        let mut counter = Self { dir: dir.to_owned(), ..Self::default() };
        match fs::read(dir.join("counter")) {
            Ok(file) => {
                let corrupt =
                    || io::Error::new(io::ErrorKind::InvalidData, "the counter is corrupt");
                let (total, stored) = parse(&file).ok_or_else(corrupt)?;
                (counter.total, counter.stored) = (total, Some(stored));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(counter)
    }
}

/// Parses the file that `commit` writes.
fn parse(file: &[u8]) -> Option<(u64, (LogId, LibraryState))> {
    let (data, checksum) = file.split_last_chunk()?;
    if crc32c::crc32c(data) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let (total, data) = data.split_first_chunk()?;
    let (index, data) = data.split_first_chunk()?;
    let (term, library) = data.split_first_chunk()?;
    let position = LogId::new(u64::from_le_bytes(*index), u64::from_le_bytes(*term));
    let library = LibraryState(library.to_vec().into());
    Some((u64::from_le_bytes(*total), (position, library)))
}

impl RawStateMachine for Counter {
    type Kind = Durable;
    type Command = u64;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<u64> = Encoding::MESSAGE_PACK;
    const RESPONSE_ENCODING: Option<Encoding<u64>> = Some(Encoding::MESSAGE_PACK);

    fn apply(&mut self, add: u64, _: &Context) -> io::Result<u64> {
        self.total = self.total.saturating_add(add);
        self.applied_since_start += 1;
        Ok(self.total)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.total.to_le_bytes().to_vec())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut total = [0; 8];
        snapshot.read_exact(&mut total)?;
        self.total = u64::from_le_bytes(total);
        Ok(())
    }
}

/// Makes the entries of a directory durable.
fn sync_dir(dir: &Path) -> io::Result<()> {
    let mut options = File::options();
    // Windows requires write access and `FILE_FLAG_BACKUP_SEMANTICS`.
    #[cfg(windows)]
    std::os::windows::fs::OpenOptionsExt::custom_flags(options.write(true), 0x0200_0000);
    options.read(true).open(dir)?.sync_all()
}

impl DurableStateMachine for Counter {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        let numbers = [self.total, position.index, position.term].map(u64::to_le_bytes);
        let mut data = [numbers.as_flattened(), &library.0].concat();
        data.extend(crc32c::crc32c(&data).to_le_bytes());

        // The rename stores the state, the position and the library's state atomically.
        let temporary = self.dir.join("counter.tmp");
        let mut file = File::create(&temporary)?;
        file.write_all(&data)?;
        file.sync_all()?;
        fs::rename(temporary, self.dir.join("counter"))?;
        sync_dir(&self.dir)?;
        self.stored = Some((position, library.clone()));
        Ok(())
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        self.stored.clone()
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.total == 0)
    }
}

fn members() -> [(u64, String); 3] {
    [1, 2, 3].map(|id| (id, format!("127.0.0.1:713{id}")))
}

fn start(dir: &Path) -> Result<[Replica<Counter>; 3], StartError> {
    let start = |id: u64| {
        Replica::builder(id)
            .members(members())
            .data_dir(dir.join(id.to_string()))
            .start_durable(Counter::open)
    };
    Ok([start(1)?, start(2)?, start(3)?])
}

/// Creates the data directory of member `id` of a new cluster that starts from a backup.
fn restore(data_dir: &Path, id: u64, total: u64) -> Result<(), Box<dyn Error>> {
    let restoration = Restoration::new(id, members(), total);
    restore_cluster(data_dir, &restoration)?;
    let state_dir = data_dir.join("state");
    fs::create_dir_all(&state_dir)?;
    sync_dir(data_dir)?;
    let mut counter = Counter::open(&state_dir)?;
    counter.total = total;
    let (position, library) = restoration.machine_at();
    counter.commit(position, &library)?;
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let original = dir.path().join("original");
    let restored = dir.path().join("restored");
    let replicas = start(&original)?;
    replicas[0].propose(10).wait()?;
    for replica in replicas {
        replica.stop().wait()?;
    }

    let replicas = start(&original)?;
    let read = replicas[0].read(|counter| (counter.total, counter.applied_since_start));
    let (total, replayed) = read.wait()?;
    println!("total after a restart: {total}");
    assert_eq!(replayed, 0, "commands were applied again");
    for replica in replicas {
        replica.stop().wait()?;
    }

    for id in 1..=3 {
        restore(&restored.join(id.to_string()), id, total)?;
    }
    let replicas = start(&restored)?;
    let total = replicas[0].propose(1).wait()?;
    println!("total in the restored cluster: {total}");
    Ok(())
}
