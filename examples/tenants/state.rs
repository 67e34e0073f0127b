//! The state machine of all groups. Group 0 uses only the catalog, and the others only the list.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use littleraft::{Context, StateMachine};
use serde::{Deserialize, Serialize};

const HOSTS_PER_TENANT: usize = 3;
/// How long a client may retry a request with the same key.
const KEY_LIFETIME: Duration = Duration::from_secs(24 * 3_600);

#[derive(Default, Serialize, Deserialize)]
pub struct State {
    pub catalog: Catalog,
    pub list: List,
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Gives a new tenant a group on some of these hosts. An existing tenant is unchanged.
    Place {
        name: String,
        hosts: Vec<u64>,
    },
    /// Records the progress of the tenant that has this group.
    Advance {
        name: String,
        group: u64,
        phase: Phase,
    },
    Append {
        key: Option<String>,
        item: String,
    },
}

impl StateMachine for State {
    type Command = Command;
    /// The position of an appended item, or `None` if its key was used for another item.
    type Response = Option<usize>;

    fn apply(&mut self, command: Command, context: &Context) -> Option<usize> {
        match command {
            Command::Place { name, hosts } => self.catalog.place(name, hosts),
            Command::Advance { name, group, phase } => self.catalog.advance(&name, group, phase),
            Command::Append { key, item } => return self.list.append(key, item, context.time),
        }
        None
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Catalog {
    pub tenants: BTreeMap<String, Tenant>,
    /// Ids are never reused.
    last_group: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tenant {
    pub group: u64,
    /// The initial hosts. An operator may have moved the group since.
    pub hosts: Vec<u64>,
    pub phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd, Serialize, Deserialize)]
pub enum Phase {
    Creating,
    Ready,
    Deleting,
    Deleted,
}

impl Catalog {
    /// Chooses the hosts with the fewest tenants.
    fn place(&mut self, name: String, mut hosts: Vec<u64>) {
        if self.tenants.contains_key(&name) {
            return;
        }
        let load =
            |id: &u64| self.tenants.values().filter(|other| other.hosts.contains(id)).count();
        hosts.sort_by_cached_key(load);
        hosts.truncate(HOSTS_PER_TENANT);
        self.last_group += 1;
        self.tenants.insert(name, Tenant { group: self.last_group, hosts, phase: Phase::Creating });
    }

    /// A late request affects neither a later phase, nor a later tenant with the same name.
    fn advance(&mut self, name: &str, group: u64, phase: Phase) {
        let Some(tenant) = self.tenants.get_mut(name) else { return };
        if tenant.group != group || phase <= tenant.phase {
            return;
        }
        tenant.phase = phase;
        if phase == Phase::Deleted {
            self.tenants.remove(name);
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct List {
    pub items: Vec<String>,
    /// The response for each recent idempotency key.
    responses: BTreeMap<String, usize>,
    /// Those keys with their deadlines, oldest first.
    deadlines: VecDeque<(SystemTime, String)>,
}

impl List {
    fn append(&mut self, key: Option<String>, item: String, now: SystemTime) -> Option<usize> {
        while let Some((deadline, expired)) = self.deadlines.front()
            && *deadline <= now
        {
            self.responses.remove(expired);
            self.deadlines.pop_front();
        }
        let position = self.items.len();
        if let Some(key) = key {
            if let Some(&earlier) = self.responses.get(&key) {
                return (self.items[earlier] == item).then_some(earlier);
            }
            self.responses.insert(key.clone(), position);
            self.deadlines.push_back((now + KEY_LIFETIME, key));
        }
        self.items.push(item);
        Some(position)
    }
}
