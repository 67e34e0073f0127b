//! Warns about the calls into the application that block the applier for long.
//!
//! The applier reports a call when it ends. The Raft loop reports one that does not.

use std::collections::BTreeMap;
use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, mem};

use parking_lot::Mutex;

use crate::runtime::host::Host;
use crate::status::event::observer::Observer;

const SLOW: Duration = Duration::from_millis(500);
/// The time after which a call is reported although it has not returned.
pub(crate) const STUCK: Duration = Duration::from_secs(5);
/// The time until a warning is repeated, unless the call has taken twice as long. Each call has its
/// own, so that none hides another.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A part of the application's code.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Call {
    /// A method of the state machine.
    Method(&'static str),
    /// One of two methods, which a single entry leads to.
    Either(&'static str, &'static str),
    /// A pass over a state in memory, for this purpose.
    Traversal(&'static str),
    /// A closure that was passed to this method, at this place.
    Closure(&'static str, &'static Location<'static>),
}

impl Call {
    #[track_caller]
    pub(crate) fn closure(method: &'static str) -> Self {
        Self::Closure(method, Location::caller())
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Method(name) => write!(f, "`{name}`"),
            Self::Either(first, second) => write!(f, "`{first}` or `{second}`"),
            Self::Traversal(purpose) => f.write_str(purpose),
            Self::Closure(method, place) => {
                write!(f, "the closure passed to `{method}` at {place}")
            }
        }
    }
}

/// A call, and the index that is being applied or was applied last.
type Activity = Option<(Call, u64)>;

/// The call that is in progress.
pub(crate) struct Calls {
    host: Arc<dyn Host>,
    observer: Observer,
    current: Mutex<(Activity, Duration)>,
    /// The last warning about each call, if it has returned and if it has not.
    warnings: Mutex<BTreeMap<(Call, bool), Warning>>,
}

struct Warning {
    at: Duration,
    blocked: Duration,
}

/// Times a call until it is dropped. An enclosing call then continues.
#[must_use]
pub(crate) struct Timer {
    calls: Arc<Calls>,
    enclosing: Activity,
}

impl Calls {
    pub(crate) fn new(host: Arc<dyn Host>, observer: Observer) -> Arc<Self> {
        Arc::new(Self { host, observer, current: Mutex::default(), warnings: Mutex::default() })
    }

    pub(crate) fn time(self: &Arc<Self>, call: Call, index: u64) -> Timer {
        self.nest(Some((call, index)))
    }

    /// Times nothing until the timer is [advanced](Timer::advance), and pauses an enclosing call.
    pub(crate) fn pause(self: &Arc<Self>) -> Timer {
        self.nest(None)
    }

    fn nest(self: &Arc<Self>, next: Activity) -> Timer {
        Timer { calls: self.clone(), enclosing: self.switch(next, self.host.coarse_uptime()) }
    }

    /// Warns if the current call is stuck.
    pub(crate) fn check(&self) {
        let (Some((call, index)), since) = *self.current.lock() else { return };
        let time = self.host.coarse_uptime().saturating_sub(since);
        if time >= STUCK {
            self.warn(call, index, time, false);
        }
    }

    /// Ends the current call, and returns it.
    fn switch(&self, next: Activity, now: Duration) -> Activity {
        let (previous, since) = mem::replace(&mut *self.current.lock(), (next, now));
        if let Some((call, index)) = previous
            && now >= since + SLOW
        {
            self.warn(call, index, now - since, true);
        }
        previous
    }

    #[cold]
    fn warn(&self, call: Call, index: u64, time: Duration, has_returned: bool) {
        let now = self.host.coarse_uptime();
        let mut warnings = self.warnings.lock();
        let is_similar =
            |last: &Warning| now < last.at + WARNING_INTERVAL && time < 2 * last.blocked;
        if warnings.get(&(call, has_returned)).is_some_and(is_similar) {
            return;
        }
        warnings.insert((call, has_returned), Warning { at: now, blocked: time });
        drop(warnings);
        let millis = time.as_millis();
        let hint = match call {
            _ if !has_returned => ", and has not returned",
            Call::Traversal(_) => "; implement `clone_for_snapshot` with a persistent map",
            _ => "",
        };
        self.observer.warn(format!(
            "{call} has blocked commands and reads for {millis} ms at index {index}{hint}"
        ));
    }
}

impl Timer {
    /// Ends the call and begins another one, at the host's coarse time `now`.
    pub(crate) fn advance(&self, call: Call, index: u64, now: Duration) {
        self.calls.switch(Some((call, index)), now);
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.calls.switch(self.enclosing, self.calls.host.coarse_uptime());
    }
}
