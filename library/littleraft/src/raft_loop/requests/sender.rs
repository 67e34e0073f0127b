//! Admits and queues a request, on the caller's thread.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::EntryKind;
use parking_lot::Mutex;

use super::arena::Arena;
use super::channels::{Request, Senders};
use super::pacer::{COMMAND_BYTES_MAX, TimeLimits};
use super::submission::{Submission, Support};
use crate::config::Config;
use crate::error::{ProposeError, ReadError, RequestError, Unavailable};
use crate::raft_loop::shared_core::SharedCore;
use crate::runtime::channel::Sender;
use crate::runtime::host::or;
use crate::runtime::limit::Budget;
use crate::runtime::limit::Limit;
use crate::runtime::pending::{Pending, Responder, Ticket};
use crate::state_machine::raw::RawStateMachine;
use crate::workers::apply::waiter::Waiter;
use crate::workers::apply::watches::Watch;
use crate::workers::apply::{ApplyWork, StateRead};
use crate::workers::calls::Call;

/// The approximate memory use of a pending command, apart from its payload.
const COMMAND_OVERHEAD_BYTES: usize = 256;

/// The callers' end of the queues.
pub(crate) struct RequestSender<M: RawStateMachine> {
    /// A repair replaces the channels.
    channels: Mutex<Arc<Senders<M>>>,
    arena: Mutex<Arena>,
    /// Set once the cluster is known to support the encoding of release 0.5.
    pub(crate) has_format_0_5: OnceLock<()>,
    pub(crate) command_limit: Arc<Limit>,
    read_limit: Arc<Limit>,
    /// An operator must be able to act even if reads have piled up.
    procedure_limit: Arc<Limit>,
    local_limit: Arc<Limit>,
    /// Watches have no timeout, so they must not use up the limit of other requests.
    watch_limit: Arc<Limit>,
}

impl<M: RawStateMachine> RequestSender<M> {
    pub(super) fn new(
        config: &Config,
        budget: Option<Arc<Budget>>,
        channels: Arc<Senders<M>>,
    ) -> Self {
        Self {
            channels: Mutex::new(channels),
            arena: Mutex::default(),
            has_format_0_5: OnceLock::new(),
            command_limit: Limit::new(
                config.uncommitted_bytes,
                COMMAND_OVERHEAD_BYTES,
                budget.clone(),
            ),
            read_limit: Limit::standard(budget.clone()),
            procedure_limit: Limit::standard(None),
            local_limit: Limit::standard(budget),
            watch_limit: Limit::standard(None),
        }
    }

    /// Queues an entry for the log.
    pub(crate) fn propose<T: Send + 'static>(
        &self,
        kind: EntryKind,
        payload: Bytes,
        needs: Support,
        term: Option<u64>,
        timeout: Option<Duration>,
        waiter: fn(Responder<T, ProposeError>) -> Waiter<M::Response>,
    ) -> Pending<T, ProposeError> {
        let bytes = payload.len();
        admit(&self.command_limit, bytes, |responder| {
            let payload = self.arena.lock().store(payload);
            self.channels().commands.send(Submission {
                kind,
                checksum: crc32c::crc32c(&payload),
                payload,
                term,
                needs,
                timeout,
                limits: TimeLimits::default(),
                ticket: responder.ticket(),
                waiter: waiter(responder),
            });
            if bytes > COMMAND_BYTES_MAX {
                self.notify(Request::Flush);
            }
        })
    }

    /// Queues a read or a leader query, with a payload of `bytes`.
    pub(crate) fn read<T: Send + 'static>(
        &self,
        bytes: usize,
        request: impl FnOnce(Responder<T, ReadError>) -> Request<M>,
    ) -> Pending<T, ReadError> {
        admit(&self.read_limit, bytes, |responder| {
            let expiry = (responder.ticket(), None);
            self.channels().others.send((Some(expiry), request(responder)));
        })
    }

    /// Runs a cancel-safe function on the running member.
    pub(crate) fn procedure<T: Send + 'static, E: RequestError>(
        &self,
        timeout: Duration,
        procedure: impl AsyncFnOnce(&SharedCore, &Ticket) -> Result<T, E> + Send + 'static,
    ) -> Pending<T, E> {
        admit(&self.procedure_limit, 0, |responder| {
            let expiry = (responder.ticket(), Some(timeout));
            let request = Request::Procedure(Box::new(|core| {
                Box::pin(async move {
                    let ticket = responder.ticket();
                    let timed_out = core.until(|_| ticket.is_over().then_some(()));
                    or(timed_out, async { responder.send(procedure(&core, &ticket).await) }).await;
                })
            }));
            self.channels().others.send((Some(expiry), request));
        })
    }

    /// Queues work for the applier, without a timeout.
    pub(crate) fn local<T>(
        &self,
        work: impl FnOnce(Responder<T, ReadError>) -> ApplyWork<M>,
    ) -> Pending<T, ReadError> {
        admit(&self.local_limit, 0, |responder| self.channels().apply.send(work(responder)))
    }

    /// Queues a stale read that is repeated until `find` returns a value.
    pub(crate) fn watch<T: Send + 'static>(
        &self,
        call: Call,
        find: impl FnMut(&M) -> Option<T> + Send + 'static,
    ) -> Pending<T, ReadError> {
        // The second permit bounds the queue, where a dropped watch remains until its turn.
        let permits = self.watch_limit.acquire(0).zip(self.local_limit.acquire(0));
        let Some((permit, queue_permit)) = permits else {
            return Pending::failed(Unavailable::Busy.into());
        };
        let (responder, mut pending) = Responder::with_permit(Some(permit));
        let ticket = Some(responder.ticket());
        let (watch, owned) = Watch::new(call, responder, find);
        pending.owned = Some(owned);
        self.channels().apply.send(ApplyWork::Read(StateRead {
            index: 0,
            ticket,
            is_stale: false,
            call,
            run: Box::new(|_, _| {
                drop(queue_permit);
                Some(watch)
            }),
        }));
        pending
    }

    /// Queues a request that has no result.
    pub(crate) fn notify(&self, request: Request<M>) {
        self.channels().others.send((None, request));
    }

    /// Makes each request that is dropped from now on fail as `Stopped`.
    pub(crate) fn close_limits(&self) {
        self.command_limit.close();
        self.read_limit.close();
        self.procedure_limit.close();
        self.local_limit.close();
        self.watch_limit.close();
    }

    pub(crate) fn applier(&self) -> Sender<ApplyWork<M>> {
        self.channels().apply.clone()
    }

    pub(super) fn replace_channels(&self, channels: Arc<Senders<M>>) {
        *self.channels.lock() = channels;
    }

    /// Returns the current channels. Sending may drop a caller's closure, so no lock may be held.
    fn channels(&self) -> Arc<Senders<M>> {
        self.channels.lock().clone()
    }
}

fn admit<T, E: RequestError>(
    limit: &Arc<Limit>,
    bytes: usize,
    send: impl FnOnce(Responder<T, E>),
) -> Pending<T, E> {
    let Some(permit) = limit.acquire(bytes) else {
        return Pending::failed(E::from_failure(Unavailable::Busy.into()));
    };
    let (responder, pending) = Responder::with_permit(Some(permit));
    send(responder);
    pending
}
