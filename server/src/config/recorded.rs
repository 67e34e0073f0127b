//! The identity that an existing data directory has recorded for its member.

use std::path::Path;

use littleraft::error::StartError;
use littleraft::membership::{Member, ReplicaId};
use littleraft_admin::offline::{inspect_cluster, member_id, restored_member};

use super::initial_members::DEFAULT_PEER_URL;
use super::{ConfigError, ServeArgs, authority, is_same_endpoint, replica_id};
use crate::data_dir::remedy;

/// A member whose identity does not come from the `--initial-*` flags.
pub(super) struct Recorded {
    pub(super) id: ReplicaId,
    /// Its peer address, unless that is taken from `--initial-advertise-peer-urls`.
    pub(super) address: Option<String>,
}

/// Returns the member that the data directory belongs to, or `None` if the flags describe it. An
/// unreadable log is reported later, when it is opened.
pub(super) fn find_member(
    args: &ServeArgs,
    data_dir: &Path,
) -> Result<Option<Recorded>, ConfigError> {
    let former = former_member(args, data_dir)?;
    let flag = &args.member.initial_advertise_peer_urls;
    let (id, listed) = if let Ok(Some(id)) = member_id(data_dir) {
        // Reading the log takes time, so avoid it if the flag has the original address.
        let from_log = || if replica_id(flag) == id { None } else { in_log(data_dir, id) };
        (id, former.filter(|own| own.id == id).or_else(from_log))
    } else {
        let restored = restored_member(data_dir).ok().flatten();
        let Some(own) = restored.or(former.filter(|own| !is_described(args, own))) else {
            return Ok(None);
        };
        (own.id, Some(own))
    };
    let address = listed.filter(|own| !has_moved(own, flag)).map(|own| own.address);
    Ok(Some(Recorded { id, address }))
}

/// Returns the member that the member file describes.
fn former_member(args: &ServeArgs, data_dir: &Path) -> Result<Option<Member>, ConfigError> {
    args.healing.former_member(data_dir).map_err(|error| match &error {
        StartError::Io { source, .. } => {
            ConfigError::MemberFile { reason: error.to_string(), hint: remedy(source) }
        }
        _ => ConfigError::NoVolume(error.to_string()),
    })
}

fn in_log(data_dir: &Path, id: ReplicaId) -> Option<Member> {
    let survivor = inspect_cluster(data_dir).ok()?;
    survivor.membership.member(id).cloned()
}

/// Returns whether the flags describe the member `former`, which has lost its data. The operator
/// may have removed the `--initial-*` flags, whose defaults describe a new single-member cluster.
fn is_described(args: &ServeArgs, former: &Member) -> bool {
    let described = args.member.initial_members();
    args.join.is_some()
        || args.member.initial_cluster.is_some()
        || described.is_ok_and(|(own, _)| own.id == former.id)
}

/// Returns whether `url` is newer than the recorded address, as after a `member update` while the
/// member was down. The default URL and the URL from which the ID was derived never count as newer,
/// because they only show that the flag was omitted or not updated.
fn has_moved(recorded: &Member, url: &str) -> bool {
    let is_elsewhere = |address| !is_same_endpoint(address, &recorded.address);
    url != DEFAULT_PEER_URL
        && replica_id(url) != recorded.id
        && authority("--initial-advertise-peer-urls", url).is_ok_and(is_elsewhere)
}
