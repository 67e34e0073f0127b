//! Reads the reports of this replica and of its peers into one queue.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::peers::Peers;
use crate::live::recorder::Recorder;
use crate::live::report::Report;

/// The backoff before reconnecting to a peer.
const BACKOFF: Duration = Duration::from_millis(300);
/// The time without data after which a connection is replaced. Peers report ten times per second.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a batch of reports. The largest batch is a peer's history.
const LINE_BYTES_MAX: usize = 16 << 20;
const QUEUE_MAX: usize = 64;

/// The origin of reports.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Own,
    Peer(String),
}

/// A batch of reports, or `None` if the connection has ended. The first batch of a connection is
/// the replica's history.
pub type Update = (Source, Option<Vec<Arc<Report>>>);

/// One task per source, which ends on drop.
pub struct Sources {
    peers: Arc<dyn Peers>,
    tasks: BTreeMap<Source, JoinSet<()>>,
    sender: Sender<Update>,
    receiver: Receiver<Update>,
}

impl Sources {
    pub fn new(own: Option<Recorder>, peers: Arc<dyn Peers>) -> Self {
        let (sender, receiver) = channel(QUEUE_MAX);
        let own = own.map(|own| (Source::Own, spawn(read_own(own, sender.clone()))));
        let mut sources = Self { peers, tasks: own.into_iter().collect(), sender, receiver };
        sources.refresh();
        sources
    }

    /// Starts and ends tasks to match the current URLs.
    pub fn refresh(&mut self) {
        let urls = self.peers.urls();
        self.tasks.retain(|source, _| match source {
            Source::Own => true,
            Source::Peer(url) => urls.contains(url),
        });
        for url in urls {
            let read = || read_peer(Arc::clone(&self.peers), url.clone(), self.sender.clone());
            let task = self.tasks.entry(Source::Peer(url.clone()));
            task.or_insert_with(|| spawn(read()));
        }
    }

    pub fn all(&self) -> impl Iterator<Item = &Source> {
        self.tasks.keys()
    }

    pub async fn next(&mut self) -> Update {
        let update = self.receiver.recv().await;
        update.expect("`self` should hold a sender")
    }
}

fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinSet<()> {
    JoinSet::from_iter([task])
}

// The sends below fail only after `Sources` was dropped, which also aborts the tasks.

async fn read_own(recorder: Recorder, sender: Sender<Update>) {
    let mut batches = std::pin::pin!(recorder.batches());
    while let Some(batch) = batches.next().await {
        let _ = sender.send((Source::Own, Some(batch))).await;
    }
    let _ = sender.send((Source::Own, None)).await;
}

async fn read_peer(peers: Arc<dyn Peers>, url: String, sender: Sender<Update>) {
    let mut last_error = None;
    loop {
        // Log only changes, because the same error repeats while a peer is down.
        let error = read_connection(&*peers, &url, &sender).await.err();
        let error = error.map(|error| describe(&error));
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::info!("cannot read the dashboard at {url}: {error}");
        }
        last_error = error;
        let _ = sender.send((Source::Peer(url.clone()), None)).await;
        sleep(BACKOFF).await;
    }
}

/// Reads one batch per line, until the connection ends.
async fn read_connection(peers: &dyn Peers, url: &str, sender: &Sender<Update>) -> io::Result<()> {
    let mut chunks = timeout(TIMEOUT, peers.open(url)).await??.into_data_stream();
    let mut line = Vec::new();
    while let Some(chunk) = timeout(TIMEOUT, chunks.next()).await? {
        let chunk = chunk.map_err(io::Error::other)?;
        for part in chunk.split_inclusive(|byte| *byte == b'\n') {
            if line.len() + part.len() > LINE_BYTES_MAX {
                return Err(io::Error::other("the reports are too large"));
            }
            line.extend_from_slice(part);
            if line.ends_with(b"\n") {
                let batch = serde_json::from_slice(&std::mem::take(&mut line))?;
                let _ = sender.send((Source::Peer(url.into()), Some(batch))).await;
            }
        }
    }
    Ok(())
}

/// Describes the innermost error, because the outer errors of `hyper` only name a category.
fn describe(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), describe)
}
