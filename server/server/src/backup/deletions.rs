//! Finds the largest deletions in an archive. Whoever has deleted keys by mistake seldom knows the second at which that was.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::env;
use std::fmt::Write;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use little_raft::state_machine::{LibraryState, Stager};
use little_raft::{Entry, Position, StateMachine};
use little_raft_archive::time::Utc;
use little_raft_archive::{Archive, Moment, WorkDir};
use little_raft_cli::progress;
use prost::Message;

use super::PastError;
use crate::command::Command;
use crate::command::command::Kind;
use crate::data_dir::store_file;
use crate::store::{Store, StoreView};

/// The most deletions that are shown. A cluster may delete single keys all the time.
const SHOWN_MAX: usize = 20;

/// They are ordered so that the smallest come last, and of those the oldest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Deletion {
    keys: Reverse<i64>,
    revision: Reverse<u64>,
    time: SystemTime,
    how: String,
}

/// A store that notes what is deleted from it.
struct Watched {
    store: Store,
    since: SystemTime,
    largest: BTreeSet<Deletion>,
}

/// Returns a list of the largest deletions since a time, oldest first.
pub(super) fn list(archive: Archive, since: SystemTime) -> Result<String, PastError> {
    let dir = WorkDir::temporary(&env::temp_dir()).map_err(PastError::Directory)?;
    let (store, largest) = (Store::open(&store_file(dir.path()))?, BTreeSet::new());
    let _sign = progress::busy("replaying");
    let past = archive.since(since).replay(
        Watched {
            store,
            since,
            largest,
        },
        Moment::Newest,
    )?;
    let mut deletions: Vec<&Deletion> = past.machine().largest.iter().collect();
    deletions.sort_by_key(|it| it.revision.0);
    let (from, to, history) = (
        Utc(past.replayed_since().max(since)),
        Utc(past.time),
        past.history,
    );
    let mut text = match deletions.len() {
        0 => format!("history {history} has no deletion from {from} to {to}\n"),
        _ => format!("the largest deletions of history {history} from {from} to {to}:\n"),
    };
    for Deletion {
        keys: Reverse(keys),
        revision: Reverse(revision),
        time,
        how,
    } in deletions
    {
        let (time, s, before) = (Utc(*time), if *keys == 1 { "" } else { "s" }, revision - 1);
        writeln!(
            text,
            "  {time}: {keys} key{s} {how}; the moment before is --revision {before}"
        )
        .expect("a text takes all");
    }
    Ok(text)
}

fn how(entry: Entry<'_>) -> String {
    match Command::decode(entry.command.clone()).map(|it| it.kind) {
        Ok(Some(Kind::DeleteRange(range))) if range.key[..] == [0] => {
            "from the first one on".into()
        }
        Ok(Some(Kind::DeleteRange(range))) => format!("from \"{}\" on", range.key.escape_ascii()),
        _ => "in a transaction".into(),
    }
}

impl StateMachine for Watched {
    type Response = ();
    type Snapshot = StoreView;

    fn apply(&mut self, entry: Entry<'_>) {
        let keys = self.store.apply(entry).map_or(0, |it| it.deleted());
        let time = SystemTime::UNIX_EPOCH + Duration::from_nanos(entry.time);
        if keys > 0 && time >= self.since {
            let (keys, revision, how) = (Reverse(keys), Reverse(self.store.revision()), how(entry));
            self.largest.insert(Deletion {
                keys,
                revision,
                time,
                how,
            });
        }
        if self.largest.len() > SHOWN_MAX {
            self.largest.pop_last();
        }
    }

    fn snapshot(&self) -> io::Result<StoreView> {
        self.store.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.store.restore(snapshot)
    }

    fn commit(&mut self, upto: Position, library: &LibraryState) -> io::Result<()> {
        self.store.commit(upto, library)
    }

    fn durable(&self) -> Option<(Position, LibraryState)> {
        self.store.durable()
    }

    fn stager(&self) -> Option<Arc<dyn Stager>> {
        self.store.stager()
    }
}
