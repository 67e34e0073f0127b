//! The store in whole simulated replicas with faulty disks: power fails during writes, flushes fail, and disks fill up.
//! Acknowledged writes are kept. Stores at the same entry have the same history, and stores at the same revision have
//! the same content. Leaders end the leases whose time is over, and none before.
#![allow(missing_docs)]

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use little_raft::Position;
use little_raft::error::ProposeError;
use little_raft::state_machine::LibraryState;
use little_raft::{Entry, StateMachine};
use little_raft_api::etcdserverpb::{
    AuthRoleAddRequest, AuthUserAddRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest,
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
};
use little_raft_server::command::command::Kind;
use little_raft_server::command::{Command, RaiseRevision};
use little_raft_server::serve::lessor::Lessor;
use little_raft_server::store::{Applied, Reader, Refusal, Store, StoreView, encode};
use little_raft_sim::{Chance, Duties, Passed, SimDisk, Simulation};
use little_raft_wal::{Disk, DiskFile};
use prost::Message;

const PATH: &str = "machine/store";
const HALF_MADE: &str = "machine/store.new";
/// The number of commits per flush. The store's thread would flush every two seconds, and about as many commits fall
/// into that time.
const COMMITS_PER_FLUSH: u64 = 30;
const TTL: i64 = 3;
/// The clock of a new leader may be behind, by as much as a message was late.
const TTL_LEAST: Duration = Duration::from_secs(1);

/// The simulated file of the store, as a backend for redb.
struct File {
    path: &'static str,
    disk: SimDisk,
    file: Arc<dyn DiskFile>,
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path)
    }
}

impl redb::StorageBackend for File {
    fn len(&self) -> Result<u64, io::Error> {
        self.file.length()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), io::Error> {
        match self.file.read_at(out, offset)? == out.len() {
            true => Ok(()),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
    fn set_len(&self, bytes: u64) -> Result<(), io::Error> {
        self.disk.set_length(Path::new(self.path), bytes)
    }
    fn sync_data(&self) -> Result<(), io::Error> {
        self.file.sync_data()
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), io::Error> {
        self.file.write_at(data, offset)
    }
}

/// The hash of all that the store has on its disk, for each digest. The first store with a digest sets the hash, and later ones
/// must match. The simulator compares the digests.
#[derive(Clone, Default)]
struct Known(Arc<Mutex<BTreeMap<Option<u64>, u32>>>);

impl Known {
    fn compare(&self, store: &Store) {
        let digest = store.digest();
        let hash = store.reader().hash().expect("nothing rots");
        let mut known = self.0.lock().expect("nobody panics with it");
        let first = *known.entry(digest).or_insert(hash);
        assert_eq!(first, hash, "two stores differ with the digest {digest:?}");
    }
}

fn store_in(disk: &SimDisk, path: &'static str, file: Arc<dyn DiskFile>) -> io::Result<Store> {
    let disk = disk.clone();
    Store::on(Path::new(path), File { path, disk, file }).map_err(io::Error::other)
}

/// The store, flushed now and then as its thread would do.
struct Simulated {
    store: Store,
    known: Known,
    commits: u64,
    /// When leases were granted, as far as that was seen.
    granted: BTreeMap<i64, u64>,
}

impl Simulated {
    fn open(disk: &SimDisk, known: Known) -> io::Result<Self> {
        let store = match disk.open(Path::new(PATH)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // As on a real disk, a new file gets its final name only when it is complete.
                let half_made = disk.create(Path::new(HALF_MADE))?;
                store_in(disk, HALF_MADE, half_made)?;
                disk.rename(Path::new(HALF_MADE), Path::new(PATH))?;
                disk.sync_dir(Path::new("machine"))?;
                store_in(disk, PATH, disk.open(Path::new(PATH))?)?
            }
            file => {
                disk.sync_dir(Path::new("machine"))?;
                store_in(disk, PATH, file?)?
            }
        };
        known.compare(&store);
        Ok(Self {
            store,
            known,
            commits: 0,
            granted: BTreeMap::new(),
        })
    }
}

impl StateMachine for Simulated {
    type Response = Result<Applied, Refusal>;
    type Snapshot = StoreView;

    fn apply(&mut self, entry: Entry<'_>) -> Self::Response {
        let time = entry.time;
        let command = Command::decode(entry.command.clone());
        let applied = self.store.apply(entry)?;
        match command.expect("it was applied").kind {
            Some(Kind::LeaseGrant(granted)) => drop(self.granted.insert(granted.id, time)),
            Some(Kind::LeaseRevoke(revoked)) => drop(self.granted.remove(&revoked.id)),
            // Otherwise it was about an earlier lease with this id.
            Some(Kind::ExpireLease(ended))
                if self.store.reader().lease(ended.id, false).is_none() =>
            {
                let lived = self.granted.remove(&ended.id);
                let lived = lived.map(|granted| Duration::from_nanos(time.saturating_sub(granted)));
                assert!(
                    lived.is_none_or(|lived| lived >= TTL_LEAST),
                    "a lease ended after {lived:?}"
                );
            }
            _ => {}
        }
        Ok(applied)
    }
    fn snapshot(&self) -> io::Result<StoreView> {
        self.store.snapshot()
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.granted.clear();
        self.store.restore(snapshot)
    }
    fn commit(&mut self, upto: Position, library: &LibraryState) -> io::Result<()> {
        self.store.commit(upto, library)?;
        self.commits += 1;
        if self.commits.is_multiple_of(COMMITS_PER_FLUSH) {
            self.store.flush().map_err(io::Error::other)?;
            self.known.compare(&self.store);
        }
        Ok(())
    }
    fn durable(&self) -> Option<(Position, LibraryState)> {
        self.store.durable()
    }
    fn digest(&self) -> Option<u64> {
        self.store.digest()
    }
}

fn command(chance: &mut Chance<'_>) -> Vec<u8> {
    let key = vec![b'a' + chance.below(20) as u8];
    let kind = match chance.below(20) {
        0 => Kind::Compact(CompactionRequest {
            revision: chance.below(500) as i64,
            physical: false,
        }),
        1 => Kind::RaiseRevision(RaiseRevision {
            by: chance.below(100),
        }),
        2..=4 => Kind::DeleteRange(DeleteRangeRequest {
            range_end: vec![key[0] + chance.below(3) as u8].into(),
            key: key.into(),
            prev_kv: true,
        }),
        5..=7 => lease_command(chance),
        8 => user_command(chance),
        _ => Kind::Put(PutRequest {
            // Some of them exist.
            lease: chance.below(5) as i64,
            value: Bytes::from(vec![chance.below(256) as u8; chance.below(200) as usize]),
            key: key.into(),
            prev_kv: true,
            ..PutRequest::default()
        }),
    };
    encode(kind).to_vec()
}

fn lease_command(chance: &mut Chance<'_>) -> Kind {
    let id = 1 + chance.below(4) as i64;
    match chance.below(8) {
        0 => Kind::LeaseRevoke(LeaseRevokeRequest { id }),
        _ => Kind::LeaseGrant(LeaseGrantRequest { ttl: TTL, id }),
    }
}

/// The duties of a leader about leases.
struct Leases {
    reader: Reader,
    lessor: Option<Lessor>,
}

impl Duties for Leases {
    fn lead(&mut self, term: u64, time: u64) {
        self.lessor = Some(Lessor::lead(self.reader.clone(), term, time));
    }
    fn due(&mut self, time: u64) -> Vec<(u64, Vec<u8>)> {
        let lessor = self.lessor.iter();
        let ends = lessor.flat_map(|lessor| {
            let due = lessor.due(time).into_iter();
            due.map(|lease| (lease.id, lessor.end(lease)))
        });
        let encoded = ends.map(|(id, (end, _))| (id as u64, encode(end).into()));
        encoded.collect()
    }
    fn ended(&mut self, number: u64, outcome: Result<(), ProposeError>) {
        let lessor = self.lessor.as_ref().expect("it has led");
        // The lease is due again if its end was refused.
        drop(lessor.ended(number as i64, outcome));
    }
    fn left(&self) -> Option<String> {
        let left = self.reader.leases();
        (!left.is_empty()).then(|| format!("the leases {left:?} never end"))
    }
}

fn user_command(chance: &mut Chance<'_>) -> Kind {
    let name = ["ann", "bob"][chance.below(2) as usize].to_owned();
    match chance.below(4) {
        0 => Kind::AddRole(AuthRoleAddRequest { name: "r".into() }),
        1 => Kind::DeleteUser(AuthUserDeleteRequest { name }),
        2 => Kind::GrantRole(AuthUserGrantRoleRequest {
            user: name,
            role: "r".into(),
        }),
        _ => Kind::AddUser(AuthUserAddRequest {
            name,
            ..AuthUserAddRequest::default()
        }),
    }
}

fn run(seed: u64) -> Passed {
    let known = Known::default();
    let open = |disk: &SimDisk| Simulated::open(disk, known.clone());
    let leases = |simulated: &Simulated| -> Box<dyn Duties> {
        let reader = simulated.store.reader();
        Box::new(Leases {
            reader,
            lessor: None,
        })
    };
    let mut simulation = Simulation::durable(open, command).with_duties(leases);
    let passed = simulation.run_all(seed..=seed);
    passed.unwrap_or_else(|failed| panic!("{failed}"))
}

/// `LITTLE_RAFT_SEEDS` is the number of seeds, and `LITTLE_RAFT_SEED` is the first one.
#[test]
fn stores_on_disks_that_lie_lose_nothing_and_agree() {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let first = number("LITTLE_RAFT_SEED").unwrap_or(1);
    let mut all = Passed::default();
    for seed in first..first + number("LITTLE_RAFT_SEEDS").unwrap_or(5) {
        all.add(&run(seed));
    }
    println!("{all:?}");
    assert!(all.applied > 100 * all.seeds, "{all:?}");
}

#[test]
fn a_seed_gives_one_run() {
    assert_eq!(run(3), run(3));
}
