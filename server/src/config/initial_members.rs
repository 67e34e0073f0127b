//! etcd's flags for the member's identity and the initial cluster, and the member IDs derived from
//! them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use littleraft::membership::ReplicaId;

use super::addresses::{is_same_endpoint, normalize};
use super::recorded::Recorded;
use super::{ConfigError, authority, single_url, split_list};

/// The default value of `--initial-cluster-token`.
pub(crate) const DEFAULT_TOKEN: &str = "etcd-cluster";
/// The default value of `--initial-advertise-peer-urls`.
pub(super) const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// The member's identity and the initial cluster.
#[derive(Args, Clone, Debug)]
pub struct MemberArgs {
    /// Human-readable name of this member.
    #[arg(long, default_value = "default")]
    pub name: String,
    /// Peer URL to advertise to the cluster; must match this member's entry in --initial-cluster.
    #[arg(
        long,
        default_value = DEFAULT_PEER_URL,
        help_heading = "Clustering"
    )]
    pub initial_advertise_peer_urls: String,
    /// Initial members, as name=url,name=url [default: only this member]. When joining, list the
    /// existing members and this one. Used only when the data directory is created
    #[arg(long, help_heading = "Clustering")]
    pub initial_cluster: Option<String>,
    /// Token that prevents initial members of different clusters from bootstrapping together. Not a
    /// secret, and not needed with --join.
    #[arg(long, default_value = DEFAULT_TOKEN, help_heading = "Clustering")]
    pub initial_cluster_token: String,
}

/// One member in --initial-cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    /// The member ID, derived from the peer URL.
    pub id: ReplicaId,
    /// The member's name.
    pub name: String,
    /// The member's peer URL.
    pub peer_url: String,
    /// The peer URL as `host:port`.
    pub peer_address: String,
    /// Whether the member is a witness, which only votes.
    pub is_witness: bool,
}

impl MemberArgs {
    /// Returns this member, and all initial members sorted by ID.
    ///
    /// # Errors
    ///
    /// Returns an error if the flags are inconsistent.
    pub fn initial_members(&self) -> Result<(InitialMember, Vec<InitialMember>), ConfigError> {
        let own_url =
            single_url("--initial-advertise-peer-urls", &self.initial_advertise_peer_urls)?;
        let initial_members = all(self, own_url)?;
        let own = initial_members.iter().find(|member| member.name == self.name);
        let own = own.ok_or_else(|| not_in_cluster(self, &initial_members))?;
        Ok((own.clone(), initial_members))
    }

    /// Returns this member as recorded in its data directory, and the members in
    /// `--initial-cluster`. Once a member is initialized, `--initial-cluster` is used only to look
    /// up member names.
    pub(super) fn recorded(
        &self,
        recorded: &Recorded,
    ) -> Result<(InitialMember, Vec<InitialMember>), ConfigError> {
        let flag = "--initial-advertise-peer-urls";
        let peer_url = single_url(flag, &self.initial_advertise_peer_urls)?;
        let id = recorded.id;
        let address = recorded.address.as_deref();
        let address = address.unwrap_or(authority(flag, peer_url)?);
        let own = InitialMember {
            id,
            name: self.name.clone(),
            peer_url: peer_url.into(),
            peer_address: address.into(),
            is_witness: false,
        };
        let named = self.initial_cluster.iter().flat_map(|list| split_list(list));
        let named = named.filter_map(|entry| initial_member_in(entry).ok());
        let others = named.filter(|other| other.id != id && other.name != own.name);
        let all = [own.clone()].into_iter().chain(others).collect();
        Ok((own, all))
    }

    /// Returns the default data directory.
    pub fn default_data_dir(&self) -> PathBuf {
        format!("{}.little-raft", self.name).into()
    }
}

fn all(args: &MemberArgs, own_url: &str) -> Result<Vec<InitialMember>, ConfigError> {
    let default = format!("{}={own_url}", args.name);
    let text = args.initial_cluster.as_ref().unwrap_or(&default);
    let own_address = authority("--initial-advertise-peer-urls", own_url)?;
    let mut by_id = BTreeMap::new();
    for entry in split_list(text) {
        let member = initial_member_in(entry)?;
        // An identical entry may be repeated, so that a template can append the member's own entry.
        if by_id.get(&member.id) == Some(&member) {
            continue;
        }
        let has_same_name = |other: &InitialMember| other.name == member.name;
        if !member.name.is_empty() && by_id.values().any(has_same_name) {
            return Err(ConfigError::Duplicate { what: member.name });
        }
        // The ID is derived from `--initial-cluster`, which is the same on all members.
        if member.name == args.name && !is_same_endpoint(&member.peer_address, own_address) {
            return Err(ConfigError::PeerUrlMismatch {
                name: member.name,
                in_cluster: member.peer_url,
                advertised: own_url.into(),
            });
        }
        if let Some(duplicate) = by_id.insert(member.id, member) {
            return Err(ConfigError::Duplicate { what: duplicate.peer_url });
        }
    }
    Ok(by_id.into_values().collect())
}

/// Parses one entry of `--initial-cluster`. In the output of `member add`, a member that has not
/// started yet has an empty name.
fn initial_member_in(entry: &str) -> Result<InitialMember, ConfigError> {
    let named = entry.split_once('=');
    let (name, url) = named.ok_or_else(|| ConfigError::BadEntry { entry: entry.into() })?;
    let (name, url) = (name.trim(), url.trim());
    let address = authority("--initial-cluster", url)?;
    Ok(InitialMember {
        id: replica_id(url),
        name: name.into(),
        peer_url: url.into(),
        peer_address: address.into(),
        is_witness: false,
    })
}

fn not_in_cluster(args: &MemberArgs, initial_members: &[InitialMember]) -> ConfigError {
    ConfigError::NotInCluster { name: args.name.clone(), names: names(initial_members) }
}

pub(crate) fn names(initial_members: &[InitialMember]) -> String {
    let names = initial_members.iter().map(|member| &member.name[..]);
    let names: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
    names.join(", ")
}

/// Derives a member ID from a peer URL.
///
/// The ID depends only on the normalized host and port. As a result, `member add` and the new
/// member compute the same ID whether or not they use TLS, and a joining member does not need the
/// cluster token.
pub(crate) fn replica_id(peer_url: &str) -> ReplicaId {
    let url = peer_url.trim().trim_end_matches('/');
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    ReplicaId(hash(&format!("http://{}", normalize(address))).max(1))
}

/// Returns the ID to try if `taken` belongs to a member that has moved to another address.
pub(crate) fn next_replica_id(taken: ReplicaId) -> ReplicaId {
    ReplicaId(hash(&format!("after {:x}", taken.0)).max(1))
}

/// Hashes with FNV-1a, using a custom offset basis and a final mixing step. The result must be
/// stable across versions and platforms.
fn hash(text: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    let bytes = text.bytes().chain([0xff]);
    let mut hash = bytes.fold(0x459d_dee2_8292_7bf1, step);
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^ (hash >> 33)
}
