//! Collects the facts for the library's startup decision, and carries that decision out.

use std::collections::BTreeSet;
use std::fmt::Debug;

use little_raft::error::StartError;
use little_raft::internals::{Corruption, MemberFile, cluster_id};
use little_raft::raw::RawStateMachine;
use little_raft_core::{Identity, Input, Message};
use little_raft_engine::EngineInput;
use little_raft_engine::startup_decision::{
    Decision, Directory, Facts, PeerReply, Settings, decide, is_in_wrong_cluster, original_of,
};

use super::disk::DATA_DIR;
use super::supervisor::RepairStep;
use super::world::{SimEvent, World};
use crate::clock::SECOND;

/// The cluster token of all simulated replicas.
pub(super) const TOKEN: &str = "simulated";

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Returns the identity with which a replica that has no log creates one, and updates its
    /// member `file`.
    pub(super) fn identify(
        &self,
        id: u64,
        directory: Directory,
        file: &mut Option<MemberFile>,
    ) -> Result<Identity, StartError> {
        let setup = &self.hosts[&id].setup;
        let (settings, mut peers) = (self.settings(id), self.probe(id, file.as_ref()));
        if directory == Directory::Empty && !setup.heals {
            peers.clear();
        }
        let decision = decide(&facts(&settings, directory, file.as_ref(), &peers));
        let mut identity = setup.bootstrap.clone();
        match decision {
            Decision::Resume | Decision::Bootstrap => {
                identity.cluster = cluster_id(TOKEN, &identity.initial_members);
            }
            // The simulated operator has already added the member, and provides the cluster id.
            Decision::Join => {}
            Decision::Rejoin(cluster) => {
                (identity.cluster, identity.initial_members) = (cluster, Vec::new());
                *file = file.take().or(MemberFile::from_peers(&identity, &peers));
            }
            Decision::ForeignState => return Err(StartError::ForeignState),
            Decision::FormerMember => {
                let former = file.as_ref().map_or(&identity, |file| &file.identity);
                return Err(StartError::FormerMember {
                    id: former.replica,
                    cluster: former.cluster,
                    member_file: format!("{DATA_DIR}.member").into(),
                });
            }
        }
        if let Some(file) = file.as_mut().filter(|file| !file.is_repairing()) {
            file.begin_repair("its log was missing".into(), self.wall_time(id), None);
        }
        Ok(identity)
    }

    /// Records that a member of another cluster has dialed a replica, as the transport does.
    pub(super) fn note_foreign_peer(&mut self, message: &Message) {
        let Some(host) = self
            .hosts
            .get_mut(&message.to.0)
            .filter(|_| self.disks.is_some())
        else {
            return;
        };
        if host
            .running
            .as_ref()
            .is_some_and(|replica| replica.raft().config().cluster != message.cluster)
        {
            host.foreign_peers.insert(message.from.0);
        }
    }

    /// Checks once per second whether an empty or initial member belongs to another cluster.
    pub(super) fn check_cluster(&mut self, id: u64, start: u64) {
        let host = &self.hosts[&id];
        let running = host.running.as_ref().filter(|_| host.start == start);
        let raft = running.map(|replica| replica.raft());
        let is_initial = raft.is_some_and(|raft| !raft.config().has_joined);
        let (Some(raft), Some(healing)) = (
            raft.filter(|it| it.last().index == 0 || is_initial),
            self.healing(id),
        ) else {
            return;
        };
        if raft.last().index > 0 && host.foreign_peers.is_empty() {
            return self.at(SECOND, SimEvent::CheckCluster { id, start });
        }
        let file = healing.member_file().ok().flatten();
        let (settings, peers) = (self.settings(id), self.probe(id, file.as_ref()));
        let facts = facts(&settings, Directory::Empty, file.as_ref(), &peers);
        let own = raft.instance().map(|_| raft.membership());
        let is_unused = raft.last().index == 0 && raft.leader().is_none();
        let stored = running.map(|replica| replica.identity());
        if let Some(peer) = own.and_then(|own| original_of(own, stored?, &settings, &peers)) {
            self.reach("duplicate of a restored cluster stopped");
            self.give(id, EngineInput::Raft(Input::FoundOriginal(peer)));
            self.at(SECOND, SimEvent::CheckCluster { id, start });
        } else if is_unused && is_in_wrong_cluster(&facts, raft.config().cluster) {
            self.begin_repair(id, RepairStep::MoveAside(Corruption::WrongCluster));
        } else {
            self.at(SECOND, SimEvent::CheckCluster { id, start });
        }
    }

    fn settings(&self, id: u64) -> Settings {
        let bootstrap = &self.hosts[&id].setup.bootstrap;
        let initial_members = Some(bootstrap.initial_members.clone());
        Settings {
            id: bootstrap.replica,
            address: self.network.address_of(id),
            token: TOKEN.into(),
            initial_members: initial_members.filter(|members| !members.is_empty()),
        }
    }

    /// Queries the initial members, those in the member file, and foreign peers. A replica that is
    /// configured to join queries the replicas of its cluster that existed before it.
    fn probe(&self, id: u64, file: Option<&MemberFile>) -> Vec<PeerReply> {
        let bootstrap = &self.hosts[&id].setup.bootstrap;
        let joins = bootstrap.initial_members.is_empty();
        let former = file.iter().flat_map(|file| &file.members.members);
        let members = bootstrap.initial_members.iter().chain(former);
        let ids: BTreeSet<u64> = if joins {
            (1..id).collect()
        } else {
            members.map(|member| member.id.0).collect()
        };
        let others = ids
            .union(&self.hosts[&id].foreign_peers)
            .copied()
            .filter(|peer| *peer != id);
        let replicas = others.filter_map(|peer| self.reachable(id, peer));
        let replies = replicas.map(|replica| replica.peer_info());
        let is_known = |reply: &PeerReply| !joins || reply.cluster == bootstrap.cluster;
        replies.filter(is_known).collect()
    }
}

fn facts<'a>(
    settings: &'a Settings,
    directory: Directory,
    file: Option<&'a MemberFile>,
    peers: &'a [PeerReply],
) -> Facts<'a> {
    Facts {
        settings,
        directory,
        member_file: file.map(|file| (&file.identity, &file.members)),
        peers,
    }
}
