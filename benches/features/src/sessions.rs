//! Idle sessions of a durable state machine, which stores all of them in each commit.

use std::io::{self, Read};
use std::path::Path;

use littleraft::Context;
use littleraft::raw::{self, Durable, Encoding, LibraryState, LogId};
use littleraft::request::ProposeOptions;
use redb::{Database, Durability, TableDefinition};

use crate::bench::{Bench, Result};
use crate::cluster::Cluster;

/// The counter, an index, a term and the library's state.
const STATE: TableDefinition<'_, (), (u64, u64, u64, &[u8])> = TableDefinition::new("state");

/// A counter on redb, which commits and syncs like `examples/kv`. It is never reopened.
struct Store {
    database: Database,
    total: u64,
    committed: Option<(LogId, LibraryState)>,
    synced: Option<(LogId, LibraryState)>,
}

impl Store {
    fn create(dir: &Path) -> io::Result<Self> {
        let database = Database::create(dir.join("store.redb")).map_err(io::Error::other)?;
        Ok(Self { database, total: 0, committed: None, synced: None })
    }

    fn write(&self, durability: Durability) -> Result<()> {
        let Some((id, library)) = &self.committed else { return Ok(()) };
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(durability)?;
        transaction.open_table(STATE)?.insert((), (self.total, id.index, id.term, &*library.0))?;
        Ok(transaction.commit()?)
    }
}

impl raw::RawStateMachine for Store {
    type Kind = Durable;
    type Command = ();
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<()> = Encoding::MESSAGE_PACK;
    const RESPONSE_ENCODING: Option<Encoding<u64>> = Some(Encoding::MESSAGE_PACK);

    fn apply(&mut self, (): (), _: &Context) -> io::Result<u64> {
        self.total += 1;
        Ok(self.total)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.total.to_le_bytes().into())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        snapshot.read_exact(&mut bytes)?;
        self.total = u64::from_le_bytes(bytes);
        Ok(())
    }
}

impl raw::DurableStateMachine for Store {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        self.committed = Some((position, library.clone()));
        self.write(Durability::None).map_err(io::Error::other)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.write(Durability::Immediate).map_err(io::Error::other)?;
        self.synced = self.committed.clone();
        Ok(())
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        self.synced.clone()
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.total == 0)
    }
}

pub fn run(bench: &mut Bench) -> Result<()> {
    for count in [400, 4_000] {
        let start = || Cluster::start(&bench.dir, |builder| builder.start_durable(Store::create));
        let (cluster, without) = (start()?, start()?);
        use_sessions_once(&cluster, count)?;
        bench.compare(
            (&format!("{count} idle sessions"), "writes/s"),
            Some(0.8),
            |time| cluster.rate(1, time, || ()),
            |time| without.rate(1, time, || ()),
        )?;
    }
    Ok(())
}

fn use_sessions_once(Cluster { leader, .. }: &Cluster<Store>, count: usize) -> Result<()> {
    let sessions: Vec<_> = (0..count).map(|_| leader.register_session()).collect();
    let mut writes = Vec::new();
    for session in sessions {
        let options = ProposeOptions::new().request_id(session.wait()?.next_request_id());
        writes.push(leader.propose_with((), options));
    }
    Ok(writes.into_iter().try_for_each(|write| write.wait().map(drop))?)
}
