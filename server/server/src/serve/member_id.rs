//! Determines the ID of a newly added member on its first start.
//!
//! The ID is derived from the URL passed to `member add`. The member's own flags may use a host
//! name where that URL used an IP address, or vice versa, and would then yield a different ID. The
//! member therefore requests its ID from the cluster. DNS is used only to match the member's
//! address against the registered addresses, never to derive an ID.

use std::time::Duration;

use little_raft::Client;
use little_raft::cluster::{Member, Witness};

use crate::config::{Config, is_same_endpoint};

/// The timeout for fetching the member list.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// Assigns a joining member the ID that the cluster has registered for its address. Keeps the ID
/// derived from the flags if the cluster does not respond or has no such member yet.
pub(super) fn take_id(config: &mut Config) {
    if config.is_initialized || !config.joins {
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
    // Skip members that are already bound to a data directory, unless the member file shows that
    // the member used this directory.
    let mut expected = members
        .iter()
        .filter(|member| member.directory_id.is_none() || Some(member.id) == config.former_id);
    let places = [Some(&own.peer_address), config.moved_to.as_ref()];
    let is_here = |member: &&Member| {
        places
            .iter()
            .flatten()
            .any(|place| is_same_endpoint(&member.address, place))
    };
    if let Some(member) = expected.find(is_here) {
        let (id, address) = (member.id, &member.address);
        tracing::info!("using member ID {id}, which was added with address {address}");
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
    // If no member responds, the error is reported when the replica starts.
    let membership = client.timeout(MEMBER_LIST_TIMEOUT).members().wait();
    membership
        .map(|membership| membership.members)
        .unwrap_or_default()
}
