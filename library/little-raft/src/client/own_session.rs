//! The session under which a client proposes its commands.

use std::sync::{Mutex, MutexGuard, PoisonError};

use little_raft_engine::session::{Once, Session};

/// The group keeps the responses of a session's newest 1,024 commands. With more open ones, another session is registered.
const OPEN_MAX: usize = 1_000;

/// The session for the commands of one client.
#[derive(Debug, Default)]
pub(crate) struct OwnSession(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    session: Option<Session>,
    /// Somebody registers one.
    is_on_its_way: bool,
}

impl OwnSession {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a name for a command if there is a session with room for one.
    pub(crate) fn name(&self) -> Option<Once> {
        let mut state = self.lock();
        let session = state.session.as_mut();
        let session = session.filter(|session| session.open_count() < OPEN_MAX);
        session.map(Session::once)
    }

    /// Whether the caller has to register a session. All others wait for that.
    pub(crate) fn begin(&self) -> bool {
        !std::mem::replace(&mut self.lock().is_on_its_way, true)
    }

    /// This one was registered, or none could be.
    pub(crate) fn end(&self, session: Option<Session>) {
        let mut state = self.lock();
        state.is_on_its_way = false;
        state.session = session.or(state.session.take());
    }

    /// The outcome of this command is known.
    pub(crate) fn settle(&self, once: Once) {
        if let Some(session) = &mut self.lock().session {
            session.settle(once);
        }
    }

    /// The group has forgotten the session of this command.
    pub(crate) fn forget(&self, once: Once) {
        let session = &mut self.lock().session;
        session.take_if(|session| session.id() == once.session);
    }
}
