//! The replica's side of client requests.

mod joining;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{Change, ChangeError, Codec, Membership, ReplicaId, Role};
use little_raft_engine::callback::read_only;
use little_raft_engine::error::{MembersError, ProposeError, ReadError, TransferError};
use little_raft_engine::proposal::ProposeOptions;
use little_raft_engine::raw::{Kind, RawStateMachine};
use little_raft_engine::{Responder, SessionCommand, Waiter};
use little_raft_node::{Demotion, PeerReply, Status};

use crate::client::request::{Failure, RemoteStatus, Request};
use crate::members::MemberChange;
use crate::replica::Replica;
use crate::runtime::Runtime;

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
    let own = replica()?.runtime().status.instance();
    let reply = match Codec::from_bytes(request) {
        // A report has no effect, and is also needed from a replica that has lost its data.
        Ok((_, _, Request::Report)) if own.is_none() => Ok(report(&replica()?)),
        Ok((_, Some(_), _)) if own.is_none() => Err(Failure::Transient(
            "the replica has not had a leader yet".into(),
        )),
        Ok((_, pinned @ Some(_), _)) if own != pinned => Err(other_cluster()),
        Ok((time, _, request)) if !M::Kind::IS_WITNESS => serve(replica, request, time)?,
        Ok((_, _, Request::Addresses)) => Ok(addresses(&replica()?)),
        Ok((_, _, Request::PeerInfo)) => Ok(peer_info(&replica()?)),
        Ok((_, _, Request::Report)) => Ok(report(&replica()?)),
        Ok((_, _, Request::Join(joiner))) => joining::add(replica, joiner)?,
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
        Request::Addresses => Ok(addresses(&replica()?)),
        Request::Register => {
            let registered = replica()?.register_session();
            let registered = registered.wait().map_err(Failure::from);
            registered.map(|session| session.id().to_bytes())
        }
        Request::Propose {
            request_id,
            command,
        } => {
            let decode = || (M::COMMAND_ENCODING.decode)(&command);
            let Ok(Ok(_)) = read_only("decode", decode) else {
                let text = "the replica cannot decode the command; check the binaries' versions";
                return Some(Err(Failure::Rejected(text.into())));
            };
            let options = ProposeOptions::new().request_id(request_id).timeout(time);
            let replica = replica()?;
            let (answer, proposed) = Responder::new();
            replica.submit_encoded(command, options, Waiter::Response(answer));
            let max_bytes = replica.max_command_bytes();
            drop(replica);
            proposed.wait().map_err(Failure::from).and_then(|response| {
                let codec = M::RESPONSE_ENCODING
                    .expect("session commands should require a response encoding");
                let encoded = read_only("encode", || (codec.encode)(&response));
                let response = encoded.unwrap_or_else(Err).map_err(|error| {
                    Failure::NoReply(format!("cannot encode the response: {error}"))
                })?;
                if response.len() > max_bytes {
                    Err(Failure::NoReply("the response is too large to send".into()))
                } else {
                    Ok(response)
                }
            })
        }
        Request::Query(query) => {
            let pending = replica()?.query_leader(query);
            let answer = pending
                .wait_timeout(time)
                .unwrap_or(Err(ReadError::NoLeader));
            answer.map_err(Failure::from)
        }
        Request::Read(query) => {
            let replica = replica()?;
            let Some(handler) = replica.query_handler() else {
                let text = "the replica does not serve queries; start it with `serve_queries`";
                return Some(Err(Failure::Rejected(text.into())));
            };
            let max_bytes = replica.max_command_bytes();
            let answer = replica.read(move |machine| handler(machine, &query));
            drop(replica);
            match answer
                .wait_timeout(time)
                .unwrap_or(Err(ReadError::NoLeader))
            {
                Ok(Ok(answer)) if answer.len() <= max_bytes => Ok(answer),
                Ok(Ok(_)) => Err(Failure::Rejected("the answer is too large to send".into())),
                Ok(Err(error)) => Err(Failure::Rejected(format!(
                    "invalid query or answer: {error}"
                ))),
                Err(error) => Err(error.into()),
            }
        }
        Request::Close(session) => {
            let closed = replica()?.session_command(&SessionCommand::Close(session));
            closed.wait().map(|_| Bytes::new()).map_err(Failure::from)
        }
        Request::Members => members(replica, time)?.map(|members| members.to_bytes()),
        Request::Change { changes, version } => {
            let mut change = MemberChange::new().if_version(version).timeout(time);
            change.changes = changes;
            let changed = replica()?.change_members(change.no_wait_for_promotion());
            let changed = changed.wait().map_err(Failure::from);
            changed.map(|_| Bytes::new())
        }
        Request::Demote(Demotion { cluster, .. }) | Request::Chunk { cluster, .. }
            if cluster != replica()?.status().cluster_id =>
        {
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
        Request::Report => Ok(report(&replica()?)),
        Request::Transfer(to) => {
            let transferred = replica()?.transfer_leadership(to);
            let leader = transferred.wait().map_err(Failure::from);
            leader.map(|leader| leader.to_bytes())
        }
        Request::Join(joiner) => joining::add(replica, joiner)?,
        Request::Chunk { id, index_min, .. } => {
            let runtime = replica()?.runtime().clone();
            chunk(&runtime, id, index_min, time).map_err(|text| Failure::Rejected(text.into()))
        }
    })
}

/// Returns the next snapshot chunk. To bound the number of concurrent downloads, only members of
/// the cluster may download snapshots.
fn chunk<M: RawStateMachine>(
    runtime: &Arc<Runtime<M>>,
    id: ReplicaId,
    index_min: Option<u64>,
    time: Duration,
) -> Result<Bytes, &'static str> {
    if let Some(index_min) = index_min {
        let status = runtime.status.get();
        if !status.members.iter().any(|member| member.id == id) {
            return Err("the requesting replica is not a member");
        }
        if status.applied < index_min {
            return Err(
                "the replica has not yet applied the index that the requested snapshot must \
                 include",
            );
        }
        // Request a snapshot at the applied index, because a saved snapshot may be older than the
        // entry that records the member's data directory in the membership.
        let started = runtime.begin_download(id, status.applied, time);
        started.ok_or("no snapshot is available")?;
    }
    let chunk = runtime.next_chunk(id, time);
    Ok(chunk
        .ok_or("the replica cannot read its snapshot")?
        .to_bytes())
}

/// The error is transient, because another peer may belong to the right cluster.
fn other_cluster() -> Failure {
    Failure::Transient("replica belongs to another cluster".into())
}

fn peer_info<M: RawStateMachine>(replica: &Replica<M>) -> Bytes {
    PeerReply::new(&replica.status(), replica.runtime().version()).to_bytes()
}

fn report<M: RawStateMachine>(replica: &Replica<M>) -> Bytes {
    let status = replica.status();
    let membership = status.membership();
    let repair = status.repair.filter(|repair| repair.finished_at.is_none());
    let repair = repair.map(|repair| format!("repairing: {}", repair.cause));
    let snapshots = status
        .snapshot_error
        .map(|error| format!("snapshots fail: {error}"));
    let own = status.members.iter().find(|member| member.id == status.id);
    let stays_learner =
        own.is_some_and(|it| it.next_role == Some(Role::Learner) && !it.promote_when_caught_up);
    let promotion = (!status.is_voter && !stays_learner).then(|| "not a voter yet".into());
    let report = RemoteStatus {
        token_hash: membership.token_hash,
        cluster: status.cluster_id,
        id: status.id,
        leader: status.leader,
        term: status.term,
        committed: status.committed,
        applied: status.applied,
        members: status.members.to_vec(),
        timing: status.timing,
        problem: status
            .apply_error
            .map(|error| error.to_string())
            .or(repair)
            .or(snapshots)
            .or(promotion),
    };
    report.to_bytes()
}

fn addresses<M: RawStateMachine>(replica: &Replica<M>) -> Bytes {
    let status = replica.status();
    let addresses: Vec<String> = status
        .members
        .iter()
        .map(|member| member.address.clone())
        .collect();
    (status.membership().instance, addresses).to_bytes()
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

impl From<ProposeError> for Failure {
    fn from(error: ProposeError) -> Self {
        let text = error.to_string();
        match error {
            ProposeError::SessionExpired { .. } => Self::SessionExpired,
            ProposeError::Unknown(_) => Self::Unknown(text),
            ProposeError::ResponseDiscarded { .. } => {
                Self::NoReply("its response was discarded".into())
            }
            // A retry would fail in the same way.
            ProposeError::TooLarge { .. }
            | ProposeError::SequenceReused { .. }
            | ProposeError::InvalidCommand(_)
            | ProposeError::NoSessions => Self::Rejected(text),
            _ => Self::Transient(text),
        }
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::TooLarge { .. } | ReadError::Panicked => Self::Rejected(error.to_string()),
            _ => Self::Transient(error.to_string()),
        }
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
            Rejected(ChangeError::Lagging(..)) => Self::Lagging(text),
            Rejected(ChangeError::Unconfirmed) => Self::Transient(text),
            Empty | ZeroId | BadAddress { .. } | MembersError::TooLarge { .. } | Rejected(_) => {
                Self::Rejected(text)
            }
            NotCaughtUp { .. } | Superseded { .. } | Unknown => Self::Unknown(text),
            _ => Self::Transient(text),
        }
    }
}
