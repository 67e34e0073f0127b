//! The Maintenance service.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::stream::BoxStream;
use littleraft::membership::{ReplicaId, Role};
use littleraft::status::State;
use littleraft_api::ETCD_VERSION;
use littleraft_api::etcdserverpb::alarm_request::AlarmAction;
use littleraft_api::etcdserverpb::downgrade_request::DowngradeAction;
use littleraft_api::etcdserverpb::maintenance_server::Maintenance;
use littleraft_api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    DowngradeInfo, DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest,
    HashResponse, MoveLeaderRequest, MoveLeaderResponse, ResponseHeader, SnapshotRequest,
    SnapshotResponse, StatusRequest, StatusResponse,
};
use tonic::{Request, Response, Status};

use super::callers::caller;
use super::revocation::while_permitted;
use super::{Api, backup};
use crate::metrics::is_learner;
use crate::status;
use crate::store::{Reader, Rejection};
use crate::work::offload;

#[tonic::async_trait]
impl Maintenance for Api {
    /// Returns this member's status. Only local state is used, so the request succeeds even when
    /// the cluster is unavailable.
    async fn status(
        &self,
        _request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let status = self.node.status();
        let header = self.header(self.reader.revision());
        let mut common_status = common_status(&status, header);
        if self.is_out_of_space() {
            let alarm = format!("memberID:{} alarm:NOSPACE", self.id.0);
            common_status.errors.push(alarm);
        }
        Ok(Response::new(StatusResponse {
            db_size: signed(self.reader.file_bytes()),
            raft_applied_index: status.applied,
            db_size_in_use: signed(self.reader.used_bytes()),
            db_size_quota: signed(self.quota_bytes),
            storage_version: ETCD_VERSION.to_owned(),
            downgrade_info: Some(DowngradeInfo::default()),
            ..common_status
        }))
    }

    /// Returns this member's alarms. Writes resume as soon as there is space, and the first
    /// successful write clears the NOSPACE alarm. Until that write, the alarm stays listed, because
    /// operators expect to free space and then deactivate the alarm themselves. The alarm cannot be
    /// deactivated while the store is still out of space.
    async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        let caller = caller(&request);
        let request = request.into_inner();
        if request.action() != AlarmAction::Get {
            self.check_root(&caller)?;
        }
        let before = self.has_alarm();
        let is_reported = match request.action() {
            AlarmAction::Get => before,
            AlarmAction::Deactivate => {
                self.rejected_bytes.store(0, Ordering::Relaxed);
                before && !self.is_out_of_space()
            }
            AlarmAction::Activate => return Err(status::alarm_without_cause()),
        };
        let alarm = is_reported
            .then(|| AlarmMember { member_id: self.id.0, alarm: AlarmType::Nospace.into() });
        Ok(Response::new(AlarmResponse {
            header: Some(self.header(self.reader.revision())),
            alarms: alarm.into_iter().collect(),
        }))
    }

    /// Responds once all compacted records have been removed and the file has been shrunk. Unlike
    /// in etcd, reads and writes are not blocked.
    async fn defragment(
        &self,
        _request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        if !self.reader.wait_cleaned(self.reader.compacted()).await {
            return Err(status::stopped());
        }
        match self.reader.defragment().await {
            Some(Ok(())) => Ok(Response::new(DefragmentResponse::default())),
            Some(Err(error)) => Err(status::defragment_error_status(&error)),
            None => Err(status::stopped()),
        }
    }

    async fn hash(&self, _request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        let hash = self.checksum(Reader::hash).await?;
        let header = Some(self.header(self.reader.revision()));
        Ok(Response::new(HashResponse { header, hash }))
    }

    async fn hash_kv(
        &self,
        request: Request<HashKvRequest>,
    ) -> Result<Response<HashKvResponse>, Status> {
        let revision = request.into_inner().revision;
        let hash = self.checksum(move |reader| reader.hash_at(revision)).await?;
        Ok(Response::new(HashKvResponse {
            header: Some(self.header(self.reader.revision())),
            hash: hash.hash,
            compact_revision: hash.compacted,
            hash_revision: hash.revision,
        }))
    }

    /// Responds as etcd does when no downgrade is in progress. A downgrade cannot be enabled,
    /// because etcd cannot read this store.
    async fn downgrade(
        &self,
        request: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        let request = request.into_inner();
        match DowngradeAction::try_from(request.action) {
            Ok(DowngradeAction::Validate) => check_downgrade(&request.version)?,
            Ok(DowngradeAction::Cancel) => {}
            Ok(DowngradeAction::Enable) => return Err(status::downgrade_unsupported()),
            Err(_) => return Err(Status::unknown("etcdserver: unknown method")),
        }
        // The cluster version has no patch number.
        let version = ETCD_VERSION.rsplit_once('.').map(|(version, _)| version);
        Ok(Response::new(DowngradeResponse {
            header: Some(self.header(self.reader.revision())),
            version: version.unwrap_or(ETCD_VERSION).to_owned(),
        }))
    }

    type SnapshotStream = BoxStream<'static, Result<SnapshotResponse, Status>>;

    /// Streams a backup of this member's applied state. Only local state is used, so a backup can
    /// be taken even when the cluster is unavailable.
    async fn snapshot(
        &self,
        request: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let permit = Arc::clone(&self.backups).acquire_owned().await;
        let permit = permit.expect("semaphore should never be closed");
        let view = self.reader.view().map_err(backup::unreadable)?;
        let header = self.header(view.revision());
        let chunks = backup::chunks(view, header, permit, backup::CHUNK_TIMEOUT);
        let chunks =
            while_permitted(chunks, &self.reader, caller(&request), |granted| granted.root());
        Ok(Response::new(chunks))
    }

    /// Transfers leadership. As in etcd, the request must be sent to the leader.
    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        let to = ReplicaId(request.into_inner().target_id);
        let current = self.node.status();
        if current.state != State::Leader {
            return Err(status::not_leader());
        }
        match current.membership.member(to) {
            Some(member) if member.is_witness => return Err(status::witness_not_eligible()),
            Some(member) if member.role == Role::Voter => {}
            _ => return Err(status::bad_transferee()),
        }
        self.node.move_leader(to).await?;
        Ok(Response::new(MoveLeaderResponse { header: Some(self.header(self.reader.revision())) }))
    }
}

impl Api {
    /// Computes a checksum of the store. This reads the entire store, so checksums and backups
    /// share one concurrency limit.
    async fn checksum<T: Send + 'static>(
        &self,
        sum: impl FnOnce(&Reader) -> Result<T, Rejection> + Send + 'static,
    ) -> Result<T, Status> {
        let permit = Arc::clone(&self.backups).acquire_owned().await;
        let permit = permit.expect("semaphore should never be closed");
        let reader = self.reader.clone();
        offload(move || {
            let checksum = sum(&reader);
            drop(permit);
            checksum
        })
        .await
    }
}

/// Validates a downgrade target, which must be the previous minor version.
fn check_downgrade(version: &str) -> Result<(), Status> {
    let numbers =
        |text: &str| text.split('.').map(|part| part.parse().ok()).collect::<Option<Vec<u64>>>();
    let target = numbers(version).filter(|parts| (2..=3).contains(&parts.len()));
    let target = target.ok_or_else(status::bad_downgrade_format)?;
    let current = numbers(ETCD_VERSION).expect("ETCD_VERSION should be numeric");
    if target[0] == current[0] && target[1] + 1 == current[1] {
        Ok(())
    } else {
        Err(status::bad_downgrade_version())
    }
}

/// Returns the status fields that full members and witnesses have in common.
pub(super) fn common_status(
    status: &littleraft::status::Status,
    header: ResponseHeader,
) -> StatusResponse {
    let mut errors = Vec::new();
    if status.leader.is_none() {
        errors.push(littleraft_api::NO_LEADER.to_owned());
    }
    StatusResponse {
        header: Some(header),
        version: ETCD_VERSION.to_owned(),
        leader: status.leader.map_or(0, |leader| leader.0),
        raft_index: status.committed,
        raft_term: status.term,
        errors,
        is_learner: is_learner(status),
        ..StatusResponse::default()
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
