//! State machines whose commands and responses are types of their own (feature `serde`).
//!
//! ```
//! use std::collections::BTreeMap;
//! use std::time::Duration;
//!
//! use little_raft::Replica;
//! use little_raft::typed::{Machine, Typed};
//! use serde::{Deserialize, Serialize};
//!
//! /// How many there are of each thing.
//! #[derive(Clone, Default, Serialize, Deserialize)]
//! struct Stock(BTreeMap<String, u64>);
//!
//! #[derive(Serialize, Deserialize)]
//! enum Change {
//!     Add { name: String, count: u64 },
//!     Remove { name: String },
//! }
//!
//! impl Machine for Stock {
//!     type Command = Change;
//!     type Response = u64;
//!
//!     fn apply(&mut self, change: Change, _time: u64) -> u64 {
//!         match change {
//!             Change::Add { name, count } => {
//!                 let there = self.0.entry(name).or_default();
//!                 *there += count;
//!                 *there
//!             }
//!             Change::Remove { name } => self.0.remove(&name).unwrap_or(0),
//!         }
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let builder = Replica::builder(1).members([(1, "")])
//! #     .storage(little_raft::builtin::MemoryStorage::new())
//! #     .cluster(little_raft::builtin::MemoryCluster::new().link(1));
//! let replica = builder.start(Typed(Stock::default()))?;
//! let add = Change::Add { name: "pears".into(), count: 3 };
//! let there = replica.submit(&add, Duration::from_secs(10)).wait()?.response;
//! assert_eq!(there, 3);
//! let pears = replica.read(|stock| stock.0.0["pears"]).wait()?;
//! assert_eq!(pears, 3);
//! # use little_raft::StateMachine;
//! # assert!(!Typed::<Stock>::knows(&"of a newer version".into()));
//! # Ok(())
//! # }
//! ```
//!
//! Commands, responses and the state are stored as MessagePack, with the names of fields and variants. So a new version of your
//! program can read what the old one wrote if it only adds variants, and fields with `#[serde(default)]`. It must still apply old
//! commands as the old one did.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

#[cfg(feature = "net")]
use crate::client::Client;
#[cfg(feature = "net")]
use crate::error::ClientError;
use crate::error::ProposeError;
use crate::pending::Pending;
use crate::proposal::{Committed, ProposeOptions};
use crate::replica::Replica;
use crate::state_machine::{Entry, Question, ResponseCodec, Snapshot, StateMachine};

/// A state machine in memory. All that holds for [`StateMachine::apply`] holds here, too.
pub trait Machine: Clone + Serialize + DeserializeOwned + Send + 'static {
    /// The commands that change it.
    type Command: Serialize + DeserializeOwned;
    /// The answer to a command.
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// Applies one command, on every replica. `time` is that of [`Entry::time`].
    fn apply(&mut self, command: Self::Command, time: u64) -> Self::Response;

    /// A digest of the whole state, the same on all replicas at one index: see [`StateMachine::digest`]. By default there is none, and
    /// replicas aren't compared.
    fn digest(&self) -> Option<u64> {
        None
    }

    /// Answers a question from outside, such as that of [`Client::ask`](crate::Client::ask): see [`StateMachine::answer`]. By default,
    /// the answer is empty.
    fn answer(&self, question: &Question) -> Bytes {
        let _ = question;
        Bytes::new()
    }
}

/// Makes a [`StateMachine`] of a [`Machine`]. Its snapshots are clones that are written out in the background.
#[derive(Clone, Debug, Default)]
pub struct Typed<M>(pub M);

impl<M> Deref for Typed<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.0
    }
}

impl<M: Machine> Replica<Typed<M>> {
    /// Proposes a command, and waits this time at most. It is applied once: see [`propose`](Self::propose).
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    ///
    /// # Panics
    /// If MessagePack can't express the command. It has no integers of 128 bits, for example.
    pub fn submit(
        &self,
        command: &M::Command,
        within: Duration,
    ) -> Pending<Committed<M::Response>, ProposeError> {
        self.propose_with(to_bytes(command), ProposeOptions::new().within(within))
    }
}

#[cfg(feature = "net")]
impl Client {
    /// Proposes a command to replicas of `M` until its outcome is known, for this time at most. It is applied once: see
    /// [`propose`](Self::propose).
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    ///
    /// # Panics
    /// If MessagePack can't express the command. It has no integers of 128 bits, for example.
    pub fn submit<M: Machine>(
        &self,
        command: &M::Command,
        within: Duration,
    ) -> Result<Committed<M::Response>, ClientError> {
        let Committed { response, index } = self.propose(to_bytes(command), within)?;
        let response = rmp_serde::from_slice(&response);
        let unread = |error| {
            let text = format!("it was done, and the response can't be read: {error}");
            ClientError::Unknown(text)
        };
        let response = response.map_err(unread)?;
        Ok(Committed { response, index })
    }
}

impl<M: Machine> StateMachine for Typed<M> {
    type Response = M::Response;
    type Snapshot = View<M>;

    /// A replica of an older version can't know what a new command does. It must not leave it out, so it stops.
    fn apply(&mut self, entry: Entry<'_>) -> M::Response {
        match rmp_serde::from_slice(entry.command) {
            Ok(command) => self.0.apply(command, entry.time),
            Err(error) => panic!(
                "the command at {} can't be read, probably because a newer version of this program proposed it: {error}",
                entry.position
            ),
        }
    }

    fn snapshot(&self) -> io::Result<View<M>> {
        Ok(View(self.0.clone()))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let state = rmp_serde::from_read(BufReader::new(snapshot));
        self.0 = state.map_err(|error| {
            let text = "a snapshot can't be read, probably because another version of this program wrote it";
            io::Error::other(format!("{text} (give new fields `#[serde(default)]`): {error}"))
        })?;
        Ok(())
    }

    fn digest(&self) -> Option<u64> {
        self.0.digest()
    }

    fn answer(&self, question: &Question) -> Bytes {
        self.0.answer(question)
    }

    fn knows(command: &Bytes) -> bool {
        rmp_serde::from_slice::<M::Command>(command).is_ok()
    }

    fn response_codec() -> Option<ResponseCodec<M::Response>> {
        let decode = |bytes: Bytes| rmp_serde::from_slice(&bytes).ok();
        Some(ResponseCodec::with(to_bytes, decode))
    }
}

/// The state as it was at one moment.
#[derive(Clone, Debug)]
pub struct View<M>(M);

impl<M: Machine> Snapshot for View<M> {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let mut out = BufWriter::new(out);
        rmp_serde::encode::write_named(&mut out, &self.0).map_err(io::Error::other)?;
        out.flush()
    }
}

fn to_bytes<T: Serialize>(value: &T) -> Bytes {
    let bytes = rmp_serde::to_vec_named(value);
    bytes.expect("MessagePack can express it").into()
}
