//! A reference model of the store's keys, events and permissions, which shares no code with the
//! store. Each key is a single letter.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use littleraft_api::authpb::permission::Type;
use littleraft_api::etcdserverpb::PutRequest;
use littleraft_api::mvccpb::event::EventType;
use littleraft_api::mvccpb::{Event, KeyValue};
use littleraft_server::command::Caller;
use littleraft_server::command::command::Kind;

/// The outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The caller is unauthenticated, or was authenticated before the last permission change.
    Unknown,
    Denied,
    /// The caller has permission, but the command is invalid.
    Failed,
}

#[derive(Clone, Default)]
pub struct Model {
    /// The number of revisions after the first.
    raised: i64,
    keys: BTreeMap<u8, KeyValue>,
    leases: BTreeSet<i64>,
    pub events: imbl::Vector<Event>,
    pub auth: AuthModel,
}

#[derive(Clone, Default)]
pub struct AuthModel {
    pub is_enabled: bool,
    pub revision: u64,
    /// The roles of each user.
    users: BTreeMap<String, BTreeSet<String>>,
    /// The permissions of each role, keyed by range.
    roles: BTreeMap<String, BTreeMap<(u8, u8), Type>>,
}

impl Model {
    pub fn revision(&self) -> i64 {
        1 + self.raised
    }

    pub fn apply(&mut self, caller: &Caller, command: Kind) -> Outcome {
        if let Some(rejection) = self.rejection(caller, &command) {
            return rejection;
        }
        match self.execute(command) {
            Some(()) => Outcome::Done,
            None => Outcome::Failed,
        }
    }

    fn rejection(&self, caller: &Caller, command: &Kind) -> Option<Outcome> {
        let auth = &self.auth;
        let user = &caller.user;
        let may_write = |key: u8| auth.permits(user, key, Type::Write);
        let may_swap = |key: u8| may_write(key) && auth.permits(user, key, Type::Read);
        let may_revoke = |lease| self.keys_of(lease).into_iter().all(may_write);
        let is_allowed = match command {
            Kind::Put(put) => may_swap(put.key[0]) && may_revoke(put.lease),
            // An empty range requires permission on its first key.
            Kind::DeleteRange(request) => {
                may_swap(request.key[0]) && (request.key[0]..request.range_end[0]).all(may_swap)
            }
            Kind::LeaseRevoke(request) => auth.users.contains_key(user) && may_revoke(request.id),
            Kind::Compact(_) | Kind::RaiseRevision(_) => return None,
            Kind::LeaseGrant(_) | Kind::ExpireLease(_) => return None,
            _ => auth.is_root(user),
        };
        if !auth.is_enabled {
            None
        } else if user.is_empty() || caller.auth_revision != auth.revision {
            Some(Outcome::Unknown)
        } else {
            (!is_allowed).then_some(Outcome::Denied)
        }
    }

    /// Executes a command, or returns `None` if it is invalid.
    fn execute(&mut self, command: Kind) -> Option<()> {
        match command {
            Kind::Put(put) => self.put(put)?,
            Kind::DeleteRange(request) => {
                self.delete(self.keys_in(request.key[0]..request.range_end[0]))
            }
            Kind::LeaseGrant(request) => require(self.leases.insert(request.id))?,
            Kind::LeaseRevoke(request) => self.end_lease(request.id)?,
            Kind::ExpireLease(request) => self.end_lease(request.id)?,
            Kind::RaiseRevision(request) => {
                self.raised += request.by as i64;
                // This invalidates all tokens.
                self.auth.revision += 1_000_000 * u64::from(!self.auth.users.is_empty());
            }
            other => self.auth.manage(other)?,
        }
        Some(())
    }

    fn keys_in(&self, range: Range<u8>) -> Vec<u8> {
        range.filter(|key| self.keys.contains_key(key)).collect()
    }

    fn keys_of(&self, lease: i64) -> Vec<u8> {
        let attached = self.keys.iter().filter(|(_, kv)| lease != 0 && kv.lease == lease);
        attached.map(|(key, _)| *key).collect()
    }

    fn put(&mut self, put: PutRequest) -> Option<()> {
        require(put.lease == 0 || self.leases.contains(&put.lease))?;
        self.raised += 1;
        let prev_kv = self.keys.get(&put.key[0]).cloned();
        let kv = KeyValue {
            key: put.key,
            value: put.value,
            lease: put.lease,
            mod_revision: self.revision(),
            create_revision: prev_kv.as_ref().map_or(self.revision(), |prev| prev.create_revision),
            version: prev_kv.as_ref().map_or(1, |prev| prev.version + 1),
        };
        self.keys.insert(kv.key[0], kv.clone());
        self.record(EventType::Put, kv, prev_kv);
        Some(())
    }

    fn delete(&mut self, keys: Vec<u8>) {
        self.raised += i64::from(!keys.is_empty());
        for key in keys {
            let kv = KeyValue {
                key: vec![key].into(),
                mod_revision: self.revision(),
                ..KeyValue::default()
            };
            let prev_kv = self.keys.remove(&key);
            self.record(EventType::Delete, kv, prev_kv);
        }
    }

    fn end_lease(&mut self, id: i64) -> Option<()> {
        self.leases.take(&id)?;
        self.delete(self.keys_of(id));
        Some(())
    }

    fn record(&mut self, kind: EventType, kv: KeyValue, prev_kv: Option<KeyValue>) {
        self.events.push_back(Event { r#type: kind.into(), kv: Some(kv), prev_kv });
    }
}

impl AuthModel {
    pub fn is_root(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(|roles| roles.contains("root"))
    }

    fn permits(&self, user: &str, key: u8, filter: Type) -> bool {
        let roles = self.users.get(user).into_iter().flatten();
        let mut permissions = roles.filter_map(|role| self.roles.get(role)).flatten();
        let allows = |(&(first, end), granted): (&(u8, u8), &Type)| {
            (first..end).contains(&key) && [filter, Type::Readwrite].contains(granted)
        };
        self.is_root(user) || permissions.any(allows)
    }

    /// Executes an auth command, or returns `None` if it is invalid. No generated command modifies
    /// the root user's access.
    fn manage(&mut self, command: Kind) -> Option<()> {
        let mut bumps_revision = true;
        match command {
            Kind::EnableAuth(_) => {
                require(self.is_root("root"))?;
                self.is_enabled = true;
                bumps_revision = false;
            }
            Kind::DisableAuth(_) => bumps_revision = std::mem::take(&mut self.is_enabled),
            Kind::AddUser(request) => add(&mut self.users, request.name)?,
            Kind::DeleteUser(request) => self.users.remove(&request.name).map(drop)?,
            Kind::AddRole(request) => add(&mut self.roles, request.name)?,
            Kind::DeleteRole(request) => {
                self.roles.remove(&request.role)?;
                for roles in self.users.values_mut() {
                    roles.remove(&request.role);
                }
            }
            Kind::GrantRole(request) => {
                require(request.role == "root" || self.roles.contains_key(&request.role))?;
                bumps_revision = self.users.get_mut(&request.user)?.insert(request.role);
            }
            Kind::RevokeRole(request) => {
                self.users.get_mut(&request.name)?.take(&request.role).map(drop)?
            }
            Kind::GrantPermission(request) => {
                let granted = request.perm?;
                let range = (granted.key[0], granted.range_end[0]);
                self.roles.get_mut(&request.name)?.insert(range, granted.perm_type());
            }
            Kind::RevokePermission(request) => {
                let range = (request.key[0], request.range_end[0]);
                self.roles.get_mut(&request.role)?.remove(&range)?;
            }
            other => unreachable!("the model does not support {other:?}"),
        }
        self.revision += u64::from(bumps_revision);
        Some(())
    }
}

fn add<T: Default>(all: &mut BTreeMap<String, T>, name: String) -> Option<()> {
    require(!all.contains_key(&name))?;
    all.insert(name, T::default());
    Some(())
}

/// Returns `None`, which marks the command as invalid, unless `condition` holds.
fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}
