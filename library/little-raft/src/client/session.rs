//! The session in which a client proposes its commands.

use std::sync::{Mutex, MutexGuard, PoisonError};

use little_raft_engine::session::{RequestId, Session};

/// The number of pending commands at which the client registers a new session. The limit is needed
/// because the cluster retains only the latest 1,024 responses of each session.
const OPEN_MAX: usize = 1_000;

/// The session for the commands of one client.
#[derive(Debug, Default)]
pub(crate) struct ClientSession(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    session: Option<Session>,
    /// Whether a registration is in progress.
    is_registering: bool,
}

impl ClientSession {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a key for a new command, or `None` if there is no session or the session has too
    /// many pending commands.
    pub(crate) fn name(&self) -> Option<RequestId> {
        let mut state = self.lock();
        let session = state.session.as_mut();
        let session = session.filter(|session| session.open_count() < OPEN_MAX);
        session.map(Session::next_request_id)
    }

    pub(crate) fn id(&self) -> Option<u64> {
        self.lock().session.as_ref().map(Session::id)
    }

    /// Returns `true` if the caller must register a session, or `false` if another thread is
    /// already registering one.
    pub(crate) fn begin(&self) -> bool {
        !std::mem::replace(&mut self.lock().is_registering, true)
    }

    /// Completes a registration. `None` means that it failed.
    pub(crate) fn end(&self, session: Option<Session>) {
        let mut state = self.lock();
        state.is_registering = false;
        state.session = session.or(state.session.take());
    }

    /// Records that the outcome of this command is known.
    pub(crate) fn acknowledge(&self, request_id: RequestId) {
        if let Some(session) = &mut self.lock().session {
            session.acknowledge(request_id);
        }
    }

    /// Drops this command's session, which has expired.
    pub(crate) fn forget(&self, request_id: RequestId) {
        let session = &mut self.lock().session;
        session.take_if(|session| session.id() == request_id.session);
    }
}
