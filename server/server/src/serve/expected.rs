//! The first start of a member that was added: it finds the id that its cluster has given to it.
//!
//! That id comes from the URL in `member add`. The member's own flags may have a name where that URL has an address, or the other way
//! round. So the member asks its cluster. A name only chooses among ids that the cluster has recorded: it never makes one.

use std::time::Duration;

use little_raft::Client;
use little_raft::cluster::{Member, Witness};

use crate::config::{Config, is_same_place};

/// The time for the cluster to list its members.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// Gives a replica that joins the id of the member that is expected at its address. It keeps the id from its flags if the cluster
/// doesn't answer, or expects nobody there yet.
pub(super) fn take_id(config: &mut Config) {
    if config.has_begun || !config.joins {
        return;
    }
    let members = members(config);
    if members.iter().any(|member| member.id == config.id) {
        return;
    }
    let Some(own) = config
        .initial_members
        .iter_mut()
        .find(|member| member.id == config.id)
    else {
        return;
    };
    // A member with a data directory is another replica, unless the mark says that it has lived here.
    let mut expected = members
        .iter()
        .filter(|member| member.directory_id.is_none() || Some(member.id) == config.former_id);
    let places = [Some(&own.peer_address), config.moved_to.as_ref()];
    let is_here = |member: &&Member| {
        places
            .iter()
            .flatten()
            .any(|place| is_same_place(&member.address, place))
    };
    if let Some(member) = expected.find(is_here) {
        let (id, address) = (member.id, &member.address);
        tracing::info!("this replica is the member {id}, which was added at {address}");
        (config.id, own.id) = (id, id);
        own.peer_address.clone_from(address);
    }
}

fn members(config: &Config) -> Vec<Member> {
    let others = config
        .initial_members
        .iter()
        .filter(|member| member.id != config.id);
    let addresses = config
        .join_at
        .iter()
        .chain(others.map(|member| &member.peer_address));
    let client = match &config.peer_tls {
        Some(tls) => Client::<Witness>::with_tls(addresses, tls.clone()),
        None => Client::new(addresses),
    };
    // If nobody answers, the start of the replica says why.
    let membership = client.timeout(ASK_TIMEOUT).members().wait();
    membership.map(|membership| membership.members).unwrap_or_default()
}
