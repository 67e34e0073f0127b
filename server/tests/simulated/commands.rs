//! Generates random client commands.

use bytes::Bytes;
use littleraft_api::authpb::Permission;
use littleraft_api::etcdserverpb::{
    AuthDisableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserDeleteRequest,
    AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest, CompactionRequest, DeleteRangeRequest,
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
};
use littleraft_server::command::command::Kind;
use littleraft_server::command::{Caller, EnableAuth, RaiseRevision};
use littleraft_server::store::encode_for;
use littleraft_sim::WorkloadRng;

use crate::model::Model;

const TTL: i64 = 3;

/// Generates a command based on the state `model`, which may be outdated by the time the command is
/// applied.
pub fn command(random: &mut WorkloadRng<'_>, model: &Model) -> Vec<u8> {
    let key = vec![b'a' + random.below(20) as u8];
    let mut user = pick(random, &["root", "root", "root", "ann", "ann", "bob", "bob", ""]);
    let kind = match random.below(50) {
        0..=1 => Kind::Compact(CompactionRequest {
            revision: model.revision() + 2 - random.below(30) as i64,
            physical: false,
        }),
        2 => Kind::RaiseRevision(RaiseRevision { by: random.below(100) }),
        3..=8 => Kind::DeleteRange(DeleteRangeRequest {
            range_end: vec![key[0] + random.below(3) as u8].into(),
            key: key.into(),
            prev_kv: true,
        }),
        9..=14 => lease_command(random),
        15..=21 if !model.auth.is_enabled => enable_auth_step(random),
        // Make most permission changes while authentication is disabled, because each change
        // invalidates the credentials of all pending commands.
        22..=44 if !model.auth.is_enabled => auth_command(random),
        15..=18 => {
            user = pick(random, &["root", "root", "root", &user]);
            auth_command(random)
        }
        _ => Kind::Put(PutRequest {
            // Only some of these leases exist.
            lease: random.below(8).saturating_sub(3) as i64,
            value: Bytes::from(vec![random.below(256) as u8; random.below(200) as usize]),
            key: key.into(),
            prev_kv: true,
            ..PutRequest::default()
        }),
    };
    let caller = Caller { user, auth_revision: model.auth.revision };
    encode_for(Some(caller), kind).to_vec()
}

fn pick(random: &mut WorkloadRng<'_>, names: &[&str]) -> String {
    names[random.below(names.len() as u64) as usize].to_owned()
}

fn lease_command(random: &mut WorkloadRng<'_>) -> Kind {
    let id = 1 + random.below(4) as i64;
    match random.below(8) {
        0 => Kind::LeaseRevoke(LeaseRevokeRequest { id }),
        _ => Kind::LeaseGrant(LeaseGrantRequest { ttl: TTL, id }),
    }
}

/// Generates one of the three commands needed to enable authentication.
fn enable_auth_step(random: &mut WorkloadRng<'_>) -> Kind {
    match random.below(3) {
        0 => add_user("root".into()),
        1 => Kind::GrantRole(AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }),
        _ => Kind::EnableAuth(EnableAuth::default()),
    }
}

fn add_user(name: String) -> Kind {
    Kind::AddUser(AuthUserAddRequest { name, ..AuthUserAddRequest::default() })
}

fn auth_command(random: &mut WorkloadRng<'_>) -> Kind {
    let name = pick(random, &["ann", "bob"]);
    let role = pick(random, &["r", "s"]);
    let (key, range_end) = [("a", "k"), ("k", "z"), ("f", "p")][random.below(3) as usize];
    let key = key.into();
    let range_end = range_end.into();
    match random.below(30) {
        0 => Kind::DisableAuth(AuthDisableRequest::default()),
        1 => Kind::DeleteUser(AuthUserDeleteRequest { name }),
        2 => Kind::DeleteRole(AuthRoleDeleteRequest { role }),
        3..=4 => Kind::RevokeRole(AuthUserRevokeRoleRequest { name, role }),
        5..=6 => Kind::RevokePermission(AuthRoleRevokePermissionRequest { role, key, range_end }),
        7..=10 => add_user(name),
        11..=14 => Kind::AddRole(AuthRoleAddRequest { name: role }),
        15..=21 => Kind::GrantRole(AuthUserGrantRoleRequest { user: name, role }),
        _ => Kind::GrantPermission(AuthRoleGrantPermissionRequest {
            name: role,
            perm: Some(Permission {
                // Half of the generated permissions allow both reads and writes.
                perm_type: random.below(4).min(2) as i32,
                key,
                range_end,
            }),
        }),
    }
}
