//! The receiving side of the requests between replicas.

mod joining;

use std::time::Duration;

use bytes::Bytes;
use littleraft_core::{Change, ChangeError, Codec, Membership};
use littleraft_engine::error::{MembersError, ReadError, TransferError};
use littleraft_engine::raw::{Kind, RawStateMachine};
use littleraft_node::{Demotion, PeerReply, Status};

use crate::client::request::{Failure, Request};
use crate::members::MemberChange;
use crate::replica::Replica;

type Reply = Result<Bytes, Failure>;

/// Executes a request, and blocks until it completes. Returns `None` if the replica has been
/// dropped.
///
/// This function holds a handle to the replica only briefly, so that the replica still stops when
/// the user drops the last handle.
pub(crate) fn answer<M: RawStateMachine>(
    replica: &dyn Fn() -> Option<Replica<M>>,
    request: Bytes,
) -> Option<Bytes> {
    let reply = match Codec::from_bytes(request) {
        Ok((time, request)) if !M::Kind::IS_WITNESS => serve(replica, request, time)?,
        Ok((time, request @ (Request::PeerInfo | Request::Join(_)))) => {
            serve(replica, request, time)?
        }
        Ok(_) => Err(Failure::Transient(
            "replica is a witness; try another replica".into(),
        )),
        Err(error) => Err(Failure::Rejected(format!(
            "cannot decode the request: {error}"
        ))),
    };
    Some(reply.to_bytes())
}

fn serve<M: RawStateMachine>(
    replica: &dyn Fn() -> Option<Replica<M>>,
    request: Request,
    time: Duration,
) -> Option<Reply> {
    Some(match request {
        Request::Members => members(replica, time)?.map(|members| members.to_bytes()),
        Request::Demote(Demotion { cluster, .. }) if cluster != replica()?.status().cluster_id => {
            Err(other_cluster())
        }
        Request::Demote(demotion) => {
            let members = match members(replica, time)? {
                Ok(members) => members,
                Err(failure) => return Some(Err(failure)),
            };
            if !demotion.is_for(&members) {
                return Some(Err(other_cluster()));
            }
            if members.member(demotion.id).is_none() {
                let text = format!("the cluster has no replica {}", demotion.id);
                return Some(Err(Failure::Rejected(text)));
            }
            let mut change = MemberChange::new()
                .if_version(members.version)
                .timeout(time);
            change.changes = vec![Change::Readmit(demotion.id, demotion.last)];
            let changed = replica()?.change_members(change.no_wait_for_promotion());
            // A retry may succeed, and re-admission is idempotent.
            let changed = changed.wait().map(|_| Bytes::new());
            changed.map_err(|error| Failure::Transient(error.to_string()))
        }
        Request::PeerInfo => Ok(peer_info(&replica()?)),
        Request::Transfer { instance, to } => {
            if instance.is_some() && instance != replica()?.runtime().status.instance() {
                return Some(Err(other_cluster()));
            }
            let transferred = replica()?.transfer_leadership(to);
            let leader = transferred.wait().map_err(Failure::from);
            leader.map(|leader| leader.to_bytes())
        }
        Request::Join(joiner) => joining::add(replica, joiner)?,
    })
}

/// The error is transient, because another peer may belong to the right cluster.
fn other_cluster() -> Failure {
    Failure::Transient("replica belongs to another cluster".into())
}

fn peer_info<M: RawStateMachine>(replica: &Replica<M>) -> Bytes {
    PeerReply::new(&replica.status()).to_bytes()
}

/// Returns the committed membership. The replica's latest membership is not used, because it may
/// include an uncommitted change that can still be lost.
fn members<M: RawStateMachine>(
    replica: &dyn Fn() -> Option<Replica<M>>,
    time: Duration,
) -> Option<Result<Membership, Failure>> {
    let barrier = replica()?.read(|_| ()).wait_timeout(time);
    if let Err(error) = barrier.unwrap_or(Err(ReadError::NoLeader)) {
        return Some(Err(error.into()));
    }
    let known = replica()?.status();
    let committed = replica()?.status_when(move |now| {
        now.committed >= known.last_index.min(now.last_index) || now.term != known.term
    });
    let now = committed.wait_timeout(time).ok().and_then(Result::ok);
    let is_known =
        |now: &Status| (now.term, now.members_version) == (known.term, known.members_version);
    Some(match now.filter(is_known) {
        Some(now) => Ok(now.membership()),
        None => Err(Failure::Transient(
            "a membership change is in progress".into(),
        )),
    })
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Self::Transient(error.to_string())
    }
}

impl From<TransferError> for Failure {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::TimedOut => Self::Unknown(error.to_string()),
            TransferError::NotLeader { .. } => Self::Transient(error.to_string()),
            _ => Self::Rejected(error.to_string()),
        }
    }
}

impl From<MembersError> for Failure {
    fn from(error: MembersError) -> Self {
        use MembersError::{BadAddress, Empty, NotCaughtUp, Rejected, Superseded, Unknown, ZeroId};
        let text = error.to_string();
        match error {
            Rejected(ChangeError::Unconfirmed) => Self::Transient(text),
            Empty | ZeroId | BadAddress { .. } | MembersError::TooLarge { .. } | Rejected(_) => {
                Self::Rejected(text)
            }
            NotCaughtUp { .. } | Superseded { .. } | Unknown => Self::Unknown(text),
            _ => Self::Transient(text),
        }
    }
}
