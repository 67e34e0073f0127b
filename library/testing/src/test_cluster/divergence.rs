//! Compares the replicas at equal indexes while they run, so that a divergence is found even if a
//! later command or a snapshot overwrites it.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt::{self, Debug};
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use littleraft::raw::RawStateMachine;
use littleraft_core::SnapshotMeta;
use parking_lot::Mutex;

use crate::internal::random::mix;

/// The number of values that are kept for lagging replicas, which limits the memory of a long run.
const VALUES_MAX: usize = 100_000;
/// After a comparison of states, one entry is skipped for each this many bytes of their `Debug`
/// text, so that the time of a test does not grow with the square of its length.
const STATE_BYTES_PER_ENTRY: usize = 16 << 10;
/// Likewise for the encoding of a state that is hashed. This is lower, because every test pays it.
const HASHED_BYTES_PER_ENTRY: usize = 1 << 10;
/// The entries between two comparisons are at most this fraction of all entries.
const GAP_DIVISOR: u64 = 16;
/// The length of the part of a response that a failure shows.
const SHOWN_BYTES: usize = 64;
/// The number of characters that a failure shows on each side of the first difference.
const CONTEXT_CHARS: usize = 200;

/// Compares a part of the state machine.
pub(super) type Projection<M> = Arc<dyn Fn(&M, &Comparison<'_>) + Send + Sync>;

/// The first value that any replica had at each index, and the host of that replica.
#[derive(Default)]
pub(super) struct Values {
    first: Mutex<BTreeMap<Key, (u64, Box<dyn Any + Send>)>>,
    /// The last index of each range in which states are skipped, by subject, cluster and first
    /// index.
    gaps: Mutex<BTreeMap<(&'static str, u64, u64), u64>>,
    /// Set at the end of a run, after which no state is skipped.
    pub(super) is_ending: AtomicBool,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    index: u64,
    cluster: u64,
    subject: &'static str,
    /// The types of the state machine and of the value, either of which an upgrade may change.
    types: [TypeId; 2],
}

/// One replica at one index.
pub(super) struct Comparison<'a> {
    values: &'a Values,
    host: u64,
    cluster: u64,
    index: u64,
    machine_type: TypeId,
}

/// Returns the function that compares a host's state machine, its response, or both.
pub(super) fn comparer<M: RawStateMachine>(
    values: Arc<Values>,
    host: u64,
    projection: Option<Projection<M>>,
) -> Comparer {
    let last = Mutex::new(None);
    Arc::new(move |at, machine, response| {
        let at = at.map(|at| (at.membership.cluster, at.position.index));
        let Some((cluster, index)) = at.or(*last.lock()) else { return };
        *last.lock() = machine.and(Some((cluster, index)));
        let machine_type = TypeId::of::<M>();
        let comparison = Comparison { values: &values, host, cluster, index, machine_type };
        if let Some(response) = response.and_then(<dyn Any>::downcast_ref)
            && let Some(response) = Response::new::<M>(response)
        {
            comparison.assert_equal("encoded responses", response);
        }
        if let Some(machine) = machine.and_then(<dyn Any>::downcast_ref::<M>) {
            if let Some(projection) = &projection {
                projection(machine, &comparison);
            }
            comparison.assert_equal_digests(machine);
        }
    })
}

/// Receives the fields of an `Observation::Applied`, and panics if the replica has diverged.
/// Without a position, it uses the last one.
pub(super) type Comparer =
    Arc<dyn Fn(Option<&SnapshotMeta>, Option<&dyn Any>, Option<&dyn Any>) + Send + Sync>;

impl Comparison<'_> {
    /// Compares a part of the state, unless a large one was compared shortly before this index.
    pub(super) fn assert_equal_states<T>(&self, value: impl FnOnce() -> T)
    where
        T: PartialEq + Debug + Send + 'static,
    {
        let gap = |value: &T| format!("{value:?}").len() / STATE_BYTES_PER_ENTRY;
        self.assert_equal_unless_skipped("states", value, gap);
    }

    /// Compares what the replicas compare in production.
    fn assert_equal_digests<M: RawStateMachine>(&self, machine: &M) {
        if let Some(digest) = machine.digest() {
            self.assert_equal("digests", digest);
        } else if let Some(hashing) = M::HASHING {
            let gap = |_: &_| (hashing.size)(machine) / HASHED_BYTES_PER_ENTRY;
            self.assert_equal_unless_skipped("hashes", || (hashing.state)(machine), gap);
        }
    }

    /// The first replica that compares a value skips the next `gap` entries for all of them.
    fn assert_equal_unless_skipped<T: PartialEq + Debug + Send + 'static>(
        &self,
        subject: &'static str,
        value: impl FnOnce() -> T,
        gap: impl FnOnce(&T) -> usize,
    ) {
        let Self { cluster, index, .. } = *self;
        let mut gaps = self.values.gaps.lock();
        let previous = gaps.range((subject, cluster, 0)..=(subject, cluster, index)).next_back();
        let is_skipped = previous.is_some_and(|(_, last)| index <= *last);
        if is_skipped && !self.values.is_ending.load(Ordering::Relaxed) {
            return;
        }
        let value = value();
        if let Entry::Vacant(vacant) = gaps.entry((subject, cluster, index + 1))
            && let length @ 1.. = (index / GAP_DIVISOR).min(gap(&value) as u64)
        {
            vacant.insert(index + length);
        }
        self.assert_equal(subject, value);
    }

    /// Panics if a replica, including this one before a restart, had another value at this index.
    fn assert_equal<T>(&self, subject: &'static str, value: T)
    where
        T: PartialEq + Debug + Send + 'static,
    {
        let Self { cluster, index, .. } = *self;
        let types = [self.machine_type, TypeId::of::<T>()];
        let key = Key { index, cluster, subject, types };
        let mut values = self.values.first.lock();
        let Some((first_host, first)) = values.get(&key) else {
            values.insert(key, (self.host, Box::new(value)));
            if values.len() > VALUES_MAX {
                values.pop_first();
            }
            return;
        };
        let first: &T = first.downcast_ref().expect("key should determine the type");
        if *first != value {
            let host = self.host;
            let again = if host == *first_host { ", after a restart" } else { "" };
            let [first, value] = excerpts([first, &value].map(|value| format!("{value:?}")));
            // Unlike `panic!`, this prints nothing, because the run reports the text with its seed.
            resume_unwind(Box::new(format!(
                "the replicas disagree at index {index}, where their {subject} differ, so `apply` \
                 is not deterministic, or a snapshot or a restart does not restore the whole \
                 state\n  replica {first_host}: {first}\n  replica {host}{again}: {value}"
            )));
        }
    }
}

/// Shortens two texts to the surroundings of their first difference.
fn excerpts(texts: [String; 2]) -> [String; 2] {
    let common = texts[0].chars().zip(texts[1].chars()).take_while(|(a, b)| a == b).count();
    let start = common.saturating_sub(CONTEXT_CHARS);
    texts.map(|text| {
        let mut rest = text.chars().skip(start);
        let excerpt: String = rest.by_ref().take(2 * CONTEXT_CHARS).collect();
        let ellipsis = |is_cut| if is_cut { "..." } else { "" };
        format!("{}{excerpt}{}", ellipsis(start > 0), ellipsis(rest.next().is_some()))
    })
}

/// A response's hash, and the start of its encoding.
struct Response {
    hash: u64,
    start: Vec<u8>,
}

impl Response {
    /// Without the library's hash, the order of the bytes is ignored, because correct replicas
    /// encode a `HashMap` in different orders.
    fn new<M: RawStateMachine>(response: &M::Response) -> Option<Self> {
        let bytes = M::RESPONSE_ENCODING?.encode(response).ok()?;
        let hash = match M::HASHING {
            Some(hashing) => (hashing.response)(response)?,
            None => bytes.iter().map(|byte| mix(u64::from(*byte) + 1)).fold(0, u64::wrapping_add),
        };
        Some(Self { hash, start: bytes[..bytes.len().min(SHOWN_BYTES)].to_vec() })
    }
}

impl PartialEq for Response {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
    }
}

impl Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b\"{}\"", self.start.escape_ascii())
    }
}
