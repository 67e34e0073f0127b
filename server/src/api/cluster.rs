//! The Cluster service, which lists and changes the membership.

use littleraft::membership::{Member as ClusterMember, MemberChange, ReplicaId, Role};
use littleraft::status::Status as ReplicaStatus;
use littleraft_api::etcdserverpb::cluster_server::Cluster;
use littleraft_api::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};
use tonic::{Request, Response, Status};

use super::Api;
use super::members::PeerUrl;
use crate::command::MemberAttributes;
use crate::command::command::Kind;
use crate::node::is_permanent_learner;
use crate::{config, status};

#[tonic::async_trait]
impl Cluster for Api {
    /// Adds a member. As in etcd, the response is sent as soon as the addition is committed,
    /// because the operator starts the new member only after receiving the response. Unlike in
    /// etcd, every new member joins as a learner, so adding a member cannot cause a loss of quorum.
    /// If the request asks for a voter, the learner is promoted once it has caught up.
    async fn member_add(
        &self,
        request: Request<MemberAddRequest>,
    ) -> Result<Response<MemberAddResponse>, Status> {
        let request = request.into_inner();
        let role = if request.is_learner { NewMemberRole::Learner } else { NewMemberRole::Voter };
        let added = self.add_member(&request.peer_ur_ls, role).await?;
        Ok(Response::new(added))
    }

    async fn member_remove(
        &self,
        request: Request<MemberRemoveRequest>,
    ) -> Result<Response<MemberRemoveResponse>, Status> {
        let id = ReplicaId(request.into_inner().id);
        let before = self.fresh_status().await?;
        let member = find(&before, id)?;
        if member.role == Role::Voter {
            self.check_removal(&before, id)?;
        }
        let change = MemberChange::new().remove(id);
        let membership = self.node.change_members(change).await?;
        tracing::info!(replica = %id, "removed member {id:x}");
        Ok(Response::new(MemberRemoveResponse {
            header: self.membership_header(),
            // If this member removed itself, its local member list still includes it, so use the
            // list returned by the membership change.
            members: self.to_etcd_members(&membership.members),
        }))
    }

    async fn member_update(
        &self,
        request: Request<MemberUpdateRequest>,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        let request = request.into_inner();
        let id = ReplicaId(request.id);
        let before = self.fresh_status().await?;
        find(&before, id)?;
        let peer = self.peer_url(&request.peer_ur_ls)?;
        reject_used(&before, &peer.address, Some(id))?;
        let change = MemberChange::new().set_address(id, peer.address);
        self.node.change_members(change).await?;
        Ok(Response::new(MemberUpdateResponse {
            header: self.membership_header(),
            members: self.members(),
        }))
    }

    async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        let request = request.into_inner();
        if request.linearizable {
            self.node.barrier().await?;
        }
        Ok(Response::new(MemberListResponse {
            header: self.membership_header(),
            members: self.members(),
        }))
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> Result<Response<MemberPromoteResponse>, Status> {
        let id = ReplicaId(request.into_inner().id);
        let before = self.fresh_status().await?;
        if find(&before, id)?.role == Role::Voter {
            return Err(status::not_a_learner());
        }
        // As in etcd, a lagging learner is rejected instead of awaited.
        let change = MemberChange::new().promote(id).no_wait_for_promotion();
        self.node.change_members(change).await?;
        Ok(Response::new(MemberPromoteResponse {
            header: self.membership_header(),
            members: self.members(),
        }))
    }
}

/// The role of a new member.
pub(super) enum NewMemberRole {
    Voter,
    Learner,
    /// A witness with the given name. The name is supplied here because a witness cannot publish
    /// its own attributes.
    Witness(String),
}

impl Api {
    pub(super) async fn add_member(
        &self,
        peer_urls: &[String],
        role: NewMemberRole,
    ) -> Result<MemberAddResponse, Status> {
        let peer = self.peer_url(peer_urls)?;
        let before = self.fresh_status().await?;
        reject_used(&before, &peer.address, None)?;
        let mut id = config::replica_id(&peer.url);
        while find(&before, id).is_ok() {
            id = config::next_replica_id(id);
        }
        let learners =
            before.membership.members.iter().filter(|member| is_permanent_learner(member)).count();
        match role {
            NewMemberRole::Learner if learners >= self.access.learners_max => {
                return Err(status::too_many_learners());
            }
            NewMemberRole::Learner => {}
            NewMemberRole::Voter | NewMemberRole::Witness(_) => self.check_addition(&before)?,
        }
        let change = MemberChange::new();
        let (name, change) = match &role {
            NewMemberRole::Voter => ("", change.add(id, peer.address)),
            NewMemberRole::Learner => ("", change.add_learner(id, peer.address)),
            NewMemberRole::Witness(name) => (&name[..], change.add_witness(id, peer.address)),
        };
        self.reset_attributes(id, name).await?;
        self.node.change_members(change.no_wait_for_promotion()).await?;
        tracing::info!(replica = %id, peer = peer.url, "added member {id:x}");
        let members = self.members();
        let added = members.iter().find(|member| member.id == id.0);
        Ok(MemberAddResponse {
            header: self.membership_header(),
            member: added.map(|added| Member {
                is_learner: matches!(role, NewMemberRole::Learner),
                ..added.clone()
            }),
            members,
        })
    }

    /// Validates a member's peer URL. If peer TLS is enabled, an `http://` URL is accepted, as in
    /// etcd, but connections still use TLS. If peer TLS is disabled, an `https://` URL is rejected,
    /// because it would wrongly suggest that connections are encrypted.
    fn peer_url(&self, urls: &[String]) -> Result<PeerUrl, Status> {
        let [url] = urls else {
            return Err(status::bad_member_urls());
        };
        match config::parse("peerURLs", url) {
            Ok(parts) if self.peer_tls.is_some() || !parts.is_tls => {
                Ok(PeerUrl { url: url.clone(), address: parts.authority.into() })
            }
            _ => Err(status::bad_member_urls()),
        }
    }

    /// Returns the replica's status, including every change that was acknowledged before this call.
    async fn fresh_status(&self) -> Result<ReplicaStatus, Status> {
        self.node.barrier().await?;
        Ok(self.node.status())
    }

    /// Returns a header with revision 0, as etcd does for membership changes.
    pub(super) fn membership_header(&self) -> Option<littleraft_api::etcdserverpb::ResponseHeader> {
        Some(self.header(0))
    }

    /// Resets the attributes of a new member. The new member may reuse the ID of a former member,
    /// and the leftover attributes would make the new member appear to have already started.
    async fn reset_attributes(&self, id: ReplicaId, name: &str) -> Result<(), Status> {
        if name.is_empty() && !self.is_started(id.0) {
            return Ok(());
        }
        let attributes =
            MemberAttributes { id: id.0, name: name.into(), ..MemberAttributes::default() };
        self.node.propose(Kind::Attributes(attributes)).await?;
        Ok(())
    }
}

fn find(status: &ReplicaStatus, id: ReplicaId) -> Result<&ClusterMember, Status> {
    let member = status.membership.member(id);
    member.ok_or_else(status::member_not_found)
}

fn reject_used(
    status: &ReplicaStatus,
    address: &str,
    except: Option<ReplicaId>,
) -> Result<(), Status> {
    let mut others = status.membership.members.iter().filter(|member| Some(member.id) != except);
    if others.any(|member| config::is_same(&member.address, address)) {
        Err(status::peer_urls_exist())
    } else {
        Ok(())
    }
}
