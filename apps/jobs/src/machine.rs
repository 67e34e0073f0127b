//! The replicated jobs: commands change them, and everybody who waits hears of it.

use std::io::{self, BufWriter, Read, Write};
use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use apps_group::{DiskSpace, Restorable};
use bytes::Bytes;
use little_raft::Context;
use little_raft::internals::to_unix_nanos;
use little_raft::raw::{Bytes, Encoding, InMemory, Question, RawStateMachine, Snapshot};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::job::{Client, Order, Time};
use crate::jobs::Jobs;

/// A command of the log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Adds a job. The answer is its number.
    Put {
        tube: String,
        order: Order,
        body: Bytes,
    },
    /// Reserves the next job of these tubes. The answer is its number.
    Reserve { client: Client, tubes: Vec<String> },
    /// Reserves this job.
    ReserveJob { client: Client, id: u64 },
    /// Deletes this job.
    Delete { client: Client, id: u64 },
    /// Gives a reserved job back.
    Release {
        client: Client,
        id: u64,
        priority: u32,
        delay: u32,
    },
    /// Puts a reserved job aside.
    Bury {
        client: Client,
        id: u64,
        priority: u32,
    },
    /// Gives a worker its whole time again.
    Touch { client: Client, id: u64 },
    /// Makes jobs ready that were put aside. The answer is how many.
    Kick { tube: String, bound: u32 },
    /// Makes a job ready that was put aside.
    KickJob { id: u64 },
    /// Hands out no jobs of a tube for so many seconds.
    Pause { tube: String, seconds: u32 },
    /// The connection is closed: its jobs are for others.
    Leave { client: Client },
    /// The replica of this client has started. Nobody who was connected before is connected now.
    Start { first: Client },
    /// Changes nothing. After it, another snapshot can be taken.
    Nothing,
}

impl Command {
    /// Returns the bytes for the log.
    pub fn to_bytes(&self) -> Vec<u8> {
        postcard::to_stdvec(self).expect("every command can be written")
    }
}

/// What those who wait want to know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct News {
    /// It changes when there may be a job for somebody who waits.
    pub chances: u64,
}

/// The state machine.
#[derive(Debug, Default)]
pub struct Machine {
    /// The jobs.
    pub jobs: Jobs,
    /// Answers the other replicas' queries about disk space.
    pub disk: DiskSpace,
    digest: u64,
    news: watch::Sender<News>,
    snapshots: Arc<Sizes>,
}

/// The sizes of the two newest snapshots, in bytes.
#[derive(Debug, Default)]
struct Sizes(Mutex<[usize; 2]>);

impl Sizes {
    fn add(&self, bytes: usize) {
        let mut sizes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *sizes = [sizes[1], bytes];
    }
}

impl Machine {
    /// Returns what tells of news.
    pub fn news(&self) -> watch::Receiver<News> {
        self.news.subscribe()
    }

    /// Returns the size of the larger of the two newest snapshots, which are on the disk.
    pub fn snapshot_bytes(&self) -> usize {
        let sizes = &self.snapshots.0;
        let [older, newer] = *sizes.lock().unwrap_or_else(PoisonError::into_inner);
        older.max(newer)
    }

    fn publish(&self) {
        let news = News {
            chances: self.jobs.chances,
        };
        self.news
            .send_if_modified(|old| std::mem::replace(old, news) != news);
    }
}

impl RawStateMachine for Machine {
    type Kind = InMemory;
    type Command = Bytes;
    /// A number, or nothing if there is no such job for this client.
    type Response = Option<u64>;
    type Snapshot = View;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<Option<u64>> {
        let now = to_unix_nanos(context.time);
        self.jobs.advance(now);
        let command = postcard::from_bytes(&command).ok();
        let answer = command.and_then(|command| carry_out(&mut self.jobs, now, command));
        let sum = self.digest.rotate_left(7) ^ answer.unwrap_or(u64::MAX);
        self.digest = sum.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        self.publish();
        Ok(answer)
    }

    fn wake_at(&self) -> Option<Time> {
        self.jobs.next_deadline()
    }

    fn wake(&mut self, entry: Entry<'_>) {
        self.jobs.advance(entry.time);
        self.publish();
    }

    fn snapshot(&self) -> io::Result<View> {
        Ok(View {
            jobs: self.jobs.clone(),
            digest: self.digest,
            sizes: Arc::clone(&self.snapshots),
        })
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        (self.jobs, self.digest) = postcard::from_bytes(&bytes).map_err(io::Error::other)?;
        self.snapshots.add(bytes.len());
        self.publish();
        Ok(())
    }

    fn answer(&self, question: &Question) -> Bytes {
        self.disk.answer(question)
    }

    fn digest(&self) -> Option<u64> {
        Some(self.digest)
    }
}

impl Restorable for Machine {
    const GROUP: &str = "jobs";

    fn create(_: &Path) -> io::Result<Self> {
        Ok(Self::default())
    }
}

/// The jobs as they were at one moment.
#[derive(Debug)]
pub struct View {
    jobs: Jobs,
    digest: u64,
    /// Gets the size of this snapshot, too.
    sizes: Arc<Sizes>,
}

impl Snapshot for View {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let out = postcard::to_io(&(&self.jobs, self.digest), BufWriter::new(out));
        out.map_err(io::Error::other)?.flush()?;
        self.sizes.add(self.jobs.bytes());
        Ok(())
    }
}

fn carry_out(jobs: &mut Jobs, now: Time, command: Command) -> Option<u64> {
    match command {
        Command::Put { tube, order, body } => Some(jobs.put(now, tube, order, body)),
        Command::Reserve { client, tubes } => jobs.reserve(now, client, &tubes),
        Command::ReserveJob { client, id } => jobs.reserve_job(now, client, id),
        Command::Delete { client, id } => jobs.delete(client, id),
        Command::Release {
            client,
            id,
            priority,
            delay,
        } => jobs.release(now, client, id, priority, delay),
        Command::Bury {
            client,
            id,
            priority,
        } => jobs.bury(client, id, priority),
        Command::Touch { client, id } => jobs.touch(now, client, id),
        Command::Kick { tube, bound } => Some(jobs.kick(&tube, bound)),
        Command::KickJob { id } => jobs.kick_job(id),
        Command::Pause { tube, seconds } => {
            jobs.pause(now, tube, seconds);
            None
        }
        Command::Leave { client } => {
            jobs.leave((client, 0)..=(client, u64::MAX));
            None
        }
        Command::Start { first } => {
            let begin = Client {
                connection: 0,
                ..first
            };
            jobs.leave((Bound::Included((begin, 0)), Bound::Excluded((first, 0))));
            None
        }
        Command::Nothing => None,
    }
}
