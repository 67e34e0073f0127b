//! The addresses at which a replica looks for the others. This is a plain value without sockets, so the simulator uses it,
//! too.
//!
//! The group records an address for each member. A member that has moved says so to every replica that it reaches, and
//! these tell others. Nobody trusts such a report: an address counts only if the replica that answers there is the wanted
//! one. The recorded address comes first. So a copy of a data directory at another address gets no messages while the
//! original answers.

use std::collections::BTreeMap;

use little_raft_core::ReplicaId;

/// The address that a replica gives for itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The replica.
    pub replica: ReplicaId,
    /// The number of its start. Of two reports, the one of the later start counts.
    pub boot: u64,
    /// The address, as `host:port`.
    pub address: String,
}

/// The result of dialing an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answered<T> {
    /// The wanted replica has answered.
    Wanted(T),
    /// Another replica of the group has answered.
    Another,
    /// Nobody has answered, or the connection was refused.
    Nobody,
}

/// The addresses of all known replicas.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    known: BTreeMap<ReplicaId, Known>,
}

#[derive(Clone, Debug, Default)]
struct Known {
    /// The address that the group has recorded.
    recorded: Option<String>,
    /// The recorded address from before the last change. The replica may not have moved yet, or the new address may be
    /// wrong.
    former: Option<String>,
    /// The replica's own report.
    reported: Option<Report>,
}

impl Addresses {
    /// Stores the address that the group has recorded for a replica. Returns whether it is another one than before.
    pub fn record(&mut self, id: ReplicaId, address: &str) -> bool {
        let known = self.known.entry(id).or_default();
        if known.recorded.as_deref() == Some(address) {
            return false;
        }
        let before = known.recorded.replace(address.to_owned());
        known.former = before.or(known.former.take());
        true
    }

    /// Returns the address that the group has recorded for a replica.
    pub fn recorded(&self, id: ReplicaId) -> Option<&str> {
        self.known.get(&id)?.recorded.as_deref()
    }

    /// Stores a report, unless one of a later start is known. Returns whether it names another address than before.
    pub fn hear(&mut self, report: Report) -> bool {
        let known = self.known.entry(report.replica).or_default();
        let is_outdated = |before: &Report| before.boot > report.boot;
        if report.address.is_empty() || known.reported.as_ref().is_some_and(is_outdated) {
            return false;
        }
        let address = report.address.clone();
        let before = known.reported.replace(report);
        before.is_none_or(|before| before.address != address)
    }

    /// Removes a replica.
    pub fn forget(&mut self, id: ReplicaId) {
        self.known.remove(&id);
    }

    /// Returns the reports of all members. Others need to hear them: one that was away may know no member's present address.
    pub fn reports(&self) -> Vec<Report> {
        let members = self.known.values().filter(|it| it.recorded.is_some());
        members.filter_map(|it| it.reported.clone()).collect()
    }

    /// Searches for a replica. `dial` tries one address. Returns the result of the first success, and its address.
    ///
    /// If another replica has taken the wanted one's address, then the wanted one may have the address of any member: two
    /// may have swapped theirs.
    pub fn find<T>(
        &self,
        id: ReplicaId,
        mut dial: impl FnMut(&str) -> Answered<T>,
    ) -> Option<(T, String)> {
        let own = self.of(id);
        match first_of(&own, &mut dial) {
            Ok(found) => Some(found),
            Err(Missed { is_taken: false }) => None,
            Err(Missed { is_taken: true }) => {
                let recorded = self.known.values().filter_map(|it| it.recorded.as_deref());
                let others: Vec<&str> = recorded.filter(|it| !own.contains(it)).collect();
                first_of(&others, &mut dial).ok()
            }
        }
    }

    /// Returns the addresses at which all replicas but these may be.
    pub fn of_others(&self, these: [ReplicaId; 2]) -> Vec<String> {
        let others = self.known.keys().filter(|id| !these.contains(id));
        let addresses = others.flat_map(|id| self.of(*id));
        addresses.map(str::to_owned).collect()
    }

    /// Returns the addresses at which a replica may be, the likeliest first.
    fn of(&self, id: ReplicaId) -> Vec<&str> {
        let Some(known) = self.known.get(&id) else {
            return Vec::new();
        };
        let reported = known.reported.as_ref().map(|report| &report.address);
        let mut addresses: Vec<&str> = Vec::new();
        for address in [known.recorded.as_ref(), reported, known.former.as_ref()] {
            let address = address.map(String::as_str);
            addresses.extend(address.filter(|it| !addresses.contains(it)));
        }
        addresses
    }
}

/// The result of a search without success.
struct Missed {
    /// Whether another replica has answered at one of the addresses.
    is_taken: bool,
}

/// Dials the addresses in order until the wanted replica answers.
fn first_of<T>(
    addresses: &[&str],
    dial: &mut impl FnMut(&str) -> Answered<T>,
) -> Result<(T, String), Missed> {
    let mut is_taken = false;
    for address in addresses {
        match dial(address) {
            Answered::Wanted(found) => return Ok((found, (*address).to_owned())),
            Answered::Another => is_taken = true,
            Answered::Nobody => {}
        }
    }
    Err(Missed { is_taken })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: ReplicaId = ReplicaId(1);
    const TWO: ReplicaId = ReplicaId(2);
    const THREE: ReplicaId = ReplicaId(3);

    fn recorded() -> Addresses {
        let mut addresses = Addresses::default();
        for (id, address) in [(ONE, "a"), (TWO, "b"), (THREE, "c")] {
            addresses.record(id, address);
        }
        addresses
    }

    fn report(replica: ReplicaId, boot: u64, address: &str) -> Report {
        Report {
            replica,
            boot,
            address: address.into(),
        }
    }

    /// Searches in a network where these replicas listen. Returns the address, and all that were dialed.
    fn search(
        addresses: &Addresses,
        id: ReplicaId,
        there: &[(&str, ReplicaId)],
    ) -> (Option<String>, Vec<String>) {
        let mut dialed = Vec::new();
        let found = addresses.find(id, |address| {
            dialed.push(address.to_owned());
            match there.iter().find(|(at, _)| *at == address) {
                Some((_, who)) if *who == id => Answered::Wanted(()),
                Some(_) => Answered::Another,
                None => Answered::Nobody,
            }
        });
        (found.map(|(_, address)| address), dialed)
    }

    /// A copy of a data directory has a later start than the original. Fails if reports come before the recorded address.
    #[test]
    fn the_recorded_address_comes_first() {
        let mut addresses = recorded();
        addresses.hear(report(TWO, 9, "copy"));
        let both = [("copy", TWO), ("b", TWO)];
        assert_eq!(search(&addresses, TWO, &both).0.as_deref(), Some("b"));
        let gone = search(&addresses, TWO, &both[..1]);
        assert_eq!(gone.0.as_deref(), Some("copy"));
    }

    /// Fails if only the replica's own addresses are dialed. Replicas 2 and 3 may be the only ones that run.
    #[test]
    fn members_that_swapped_their_addresses_find_each_other() {
        let swapped = [("c", TWO), ("b", THREE)];
        for (id, address) in [(TWO, "c"), (THREE, "b")] {
            let found = search(&recorded(), id, &swapped);
            assert_eq!(found.0.as_deref(), Some(address));
        }
    }

    /// Each dial of a wrong address costs time, and the replica there reports it.
    #[test]
    fn a_silent_member_is_not_searched_for_at_the_others() {
        let found = search(&recorded(), TWO, &[("a", ONE), ("c", THREE)]);
        assert_eq!(found, (None, vec!["b".to_owned()]));
    }

    #[test]
    fn a_wrong_address_costs_no_connection() {
        let mut addresses = recorded();
        assert!(addresses.record(TWO, "wrong"));
        assert!(!addresses.record(TWO, "wrong"));
        let found = search(&addresses, TWO, &[("b", TWO)]);
        assert_eq!(found.0.as_deref(), Some("b"));
    }

    /// Reports pass from replica to replica, so an old one may arrive after a newer one.
    #[test]
    fn the_report_of_the_latest_start_counts() {
        let mut addresses = recorded();
        addresses.hear(report(TWO, 5, "new"));
        addresses.hear(report(TWO, 4, "old"));
        assert_eq!(addresses.reports(), [report(TWO, 5, "new")]);
        addresses.record(TWO, "new");
        // A member that was away while it was recorded needs it, too.
        assert_eq!(addresses.reports(), [report(TWO, 5, "new")]);
    }
}
