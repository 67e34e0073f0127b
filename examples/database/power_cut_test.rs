//! Tests the database under power cuts. SQLite cannot use the simulated disk, so a wrapper keeps a
//! copy of the files that would survive, and returns to it at each start.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use littleraft::Context;
use littleraft::config::Config;
use littleraft::raw::{
    Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine,
};
use littleraft_test_support::seeds;
use littleraft_testing::{App, Test};
use tokio::time::sleep;

use crate::sql::{Response, Statement, Value};
use crate::store::{Database, View};
use crate::tests::{dump, rows, statements};

struct Volatile {
    database: Database,
    dir: PathBuf,
}

impl Volatile {
    fn open(dir: &Path) -> io::Result<Self> {
        copy_files(&dir.join("surviving"), &dir.join("live"))?;
        Ok(Self { database: Database::open(&dir.join("live"))?, dir: dir.to_owned() })
    }

    fn survive(&self) -> io::Result<()> {
        copy_files(&self.dir.join("live"), &self.dir.join("surviving"))
    }
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        std::fs::remove_dir_all(to)?;
    }
    std::fs::create_dir_all(to)?;
    let names = ["data.db", "data.db-wal", "raft.db", "raft.db-wal"].into_iter();
    for name in names.filter(|name| from.join(name).exists()) {
        std::fs::copy(from.join(name), to.join(name))?;
    }
    Ok(())
}

impl RawStateMachine for Volatile {
    type Kind = Durable;
    type Command = Vec<Statement>;
    type Response = Response;
    type Snapshot = View;

    const COMMAND_ENCODING: Encoding<Self::Command> = Database::COMMAND_ENCODING;

    fn apply(&mut self, statements: Vec<Statement>, context: &Context) -> io::Result<Response> {
        self.database.apply(statements, context)
    }

    fn snapshot(&self) -> io::Result<View> {
        self.database.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.database.restore(snapshot)?;
        self.survive()
    }

    fn digest(&self) -> Option<u64> {
        self.database.digest()
    }
}

impl DurableStateMachine for Volatile {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        self.database.commit(position, library)?;
        // The operating system writes some transactions before they are synced.
        if position.index.is_multiple_of(7) { self.survive() } else { Ok(()) }
    }

    fn sync(&mut self) -> io::Result<()> {
        self.database.sync()?;
        self.survive()
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        self.database.last_persisted()
    }

    fn applied_index(&self) -> Option<u64> {
        self.database.applied_index()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.database.is_empty()
    }
}

/// No request is retried, so a number that is missing or repeated is the database's fault.
#[tokio::test(start_paused = true)]
async fn transactions_survive_power_cuts() {
    let app = App::with(|builder, _| {
        // By default, a test syncs after each commit, so that a power cut would lose none.
        let mut config = Config::default();
        config.retained_entries = Some(10);
        builder.config(config).start_durable(Volatile::open)
    });
    let test = Test::new(app).seeds(seeds(2));
    test.run(async |cluster| {
        let created = cluster.replica(1).propose(statements(&["CREATE TABLE t (x)"])).await;
        created.unwrap().unwrap();
        cluster.inject_faults();
        let mut acknowledged = Vec::new();
        for number in 0..60 {
            let insert = statements(&[&format!("INSERT INTO t VALUES ({number})")]);
            if let Ok(response) = cluster.any().await.propose(insert).await {
                response.unwrap();
                acknowledged.push(vec![Value::Integer(number), Value::Integer(1)]);
            }
            sleep(Duration::from_millis(cluster.random(800))).await;
        }
        cluster.assert_agreement(|state| dump(&state.database)).await;
        let counts = "SELECT x, count(*) FROM t GROUP BY x";
        let counts = cluster.assert_agreement(|state| rows(&state.database, counts)).await;
        assert!(!acknowledged.is_empty());
        assert!(acknowledged.iter().all(|row| counts.contains(row)), "{counts:?}");
    })
    .await;
}
