//! The groups that `check-groups` creates, moves and deletes. Each request only starts its change,
//! so that a fault can interrupt it.

use littleraft::membership::MemberChange;
use littleraft::raw::RawStateMachine;
use littleraft_groups::Groups;
use serde_json::{Value, json};

use crate::{Host, Result};

pub fn respond<M: RawStateMachine>(
    host: &Host,
    groups: &Groups<M>,
    name: &str,
    numbers: &[u64],
) -> Result<Value> {
    let address = |id: u64| &host.addresses[id as usize - 1];
    match (name, numbers) {
        ("create", &[group, ref members @ ..]) => {
            groups.create(group, members.iter().map(|id| (*id, address(*id))))?;
        }
        ("move", &[group, from, to]) => {
            if let Some(replica) = groups.route(group) {
                // A late attempt must not repeat the move after the group has moved back.
                let version = replica.status().membership.version;
                let change = MemberChange::new().replace(from, to, address(to));
                drop(replica.change_members(change.if_version(version)));
            }
        }
        ("delete", &[group]) => drop(groups.delete(group)),
        ("tenants", []) => {
            let tenants = groups.list()?.into_iter().filter(|group| *group >= host.groups);
            return Ok(tenants.map(|group| (group.to_string(), describe(groups, group))).collect());
        }
        _ => return Err(format!("invalid request: {name}").into()),
    }
    Ok(Value::Null)
}

/// Returns the cluster and the members of a group, unless it cannot serve requests here.
fn describe<M: RawStateMachine>(groups: &Groups<M>, group: u64) -> Option<Value> {
    let status = groups.route(group)?.status();
    let members: Vec<_> = status.membership.members.iter().map(|member| member.id.0).collect();
    Some(json!({"cluster": status.cluster_id, "members": members}))
}
