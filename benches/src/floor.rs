//! The lower bound on the latency of a commit: a bare loop of send, write, sync and reply.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};

use crate::figures::median;

const PAGE_BYTES: usize = 4096;
const FILE_BYTES: usize = 16 << 20;

/// The logs of a leader and two followers, each of which runs as one thread.
pub struct Floor {
    logs: [Log; 3],
}

/// The results of [`Floor::measure`].
#[derive(Clone, Copy, Debug)]
pub struct FloorStats {
    /// Committed batches per second.
    pub rate: f64,
    /// The median latency of a commit, in microseconds.
    pub median_us: f64,
}

impl Floor {
    /// Creates the logs as unnamed files in `dir`.
    pub fn prepare(dir: &Path) -> io::Result<Self> {
        Ok(Self { logs: [Log::create(dir)?, Log::create(dir)?, Log::create(dir)?] })
    }

    /// Commits one batch after another for `time`, over TCP on loopback.
    pub fn measure(&mut self, batch_bytes: usize, time: Duration) -> io::Result<FloorStats> {
        let [leader, first, second] = &mut self.logs;
        thread::scope(|scope| {
            let start_follower = |log| {
                let (stream, accepted) = connect()?;
                // The follower ends with an error when the leader disconnects. If it ends earlier,
                // the leader fails.
                scope.spawn(move || follow(log, accepted, batch_bytes));
                io::Result::Ok(Follower { stream, acknowledged: 0 })
            };
            let followers = [start_follower(first)?, start_follower(second)?];
            lead(leader, followers, &vec![1; batch_bytes], time)
        })
    }
}

struct Follower {
    stream: TcpStream,
    acknowledged: usize,
}

fn connect() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let stream = TcpStream::connect(listener.local_addr()?)?;
    let (accepted, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    accepted.set_nodelay(true)?;
    Ok((stream, accepted))
}

fn lead(
    log: &mut Log,
    mut followers: [Follower; 2],
    batch: &[u8],
    time: Duration,
) -> io::Result<FloorStats> {
    let mut micros = Vec::new();
    let started_at = Instant::now();
    while started_at.elapsed() < time {
        let sent_at = Instant::now();
        for follower in &mut followers {
            follower.stream.write_all(batch)?;
        }
        log.append(batch)?;
        while followers.iter().all(|follower| follower.acknowledged <= micros.len()) {
            receive_replies(&mut followers)?;
        }
        micros.push(sent_at.elapsed().as_secs_f64() * 1e6);
    }
    let rate = micros.len() as f64 / started_at.elapsed().as_secs_f64();
    Ok(FloorStats { rate, median_us: median(micros) })
}

/// Waits for a reply from either follower. Each byte acknowledges one batch.
fn receive_replies(followers: &mut [Follower; 2]) -> io::Result<()> {
    let mut polled =
        followers.each_ref().map(|follower| PollFd::new(&follower.stream, PollFlags::IN));
    poll(&mut polled, None)?;
    let ready = polled.map(|socket| !socket.revents().is_empty());
    for (follower, _) in followers.iter_mut().zip(ready).filter(|(_, is_ready)| *is_ready) {
        match follower.stream.read(&mut [0; 256])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            replies => follower.acknowledged += replies,
        }
    }
    Ok(())
}

/// Appends and acknowledges batches until the leader disconnects.
fn follow(log: &mut Log, mut leader: TcpStream, batch_bytes: usize) -> io::Result<()> {
    let mut batch = vec![0; batch_bytes];
    loop {
        leader.read_exact(&mut batch)?;
        log.append(&batch).expect("failed to append a batch");
        leader.write_all(&[0])?;
    }
}

/// A circular file that is zero-filled in advance, so that syncs do not update its metadata.
struct Log {
    file: File,
    offset: usize,
}

impl Log {
    fn create(dir: &Path) -> io::Result<Self> {
        let mut file = tempfile::tempfile_in(dir)?;
        // Larger writes can create larger units in the page cache, which are slower to sync.
        for _ in 0..FILE_BYTES / PAGE_BYTES {
            file.write_all(&[0; PAGE_BYTES])?;
        }
        file.sync_all()?;
        Ok(Self { file, offset: 0 })
    }

    fn append(&mut self, batch: &[u8]) -> io::Result<()> {
        if self.offset + batch.len() > FILE_BYTES {
            self.offset = 0;
        }
        self.file.write_all_at(batch, self.offset as u64)?;
        self.offset += batch.len();
        self.file.sync_data()
    }
}
