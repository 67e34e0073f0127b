//! The candidate addresses of other replicas. This module performs no I/O, so the simulator uses it
//! too.
//!
//! The membership records an address for each member. A member that has moved reports its new
//! address to every replica that it reaches, and those replicas pass the report on. Reports are not
//! trusted: an address is used only if the expected replica responds there. The recorded address is
//! tried first, so a copy of a data directory that runs at another address receives no messages
//! while the original is reachable.

use std::collections::BTreeMap;

use little_raft_core::ReplicaId;

/// The address that a replica advertises for itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The replica ID.
    pub replica: ReplicaId,
    /// The replica's incarnation number. The report with the higher number takes precedence.
    pub incarnation: u64,
    /// The address, as `host:port`.
    pub address: String,
}

/// The result of dialing an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DialOutcome<T> {
    /// The expected replica responded.
    Wanted(T),
    /// A different replica of the cluster responded.
    Another,
    /// There was no response, or the connection was rejected.
    Nobody,
}

/// The addresses of all known replicas.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    known: BTreeMap<ReplicaId, Known>,
}

#[derive(Clone, Debug, Default)]
struct Known {
    /// The address recorded in the membership.
    recorded: Option<String>,
    /// The previously recorded address, which is kept because the replica may not have moved yet or
    /// the new address may be wrong.
    former: Option<String>,
    /// The replica's own report.
    reported: Option<Report>,
}

impl Addresses {
    /// Stores a replica's address from the membership. Returns whether the address changed.
    pub fn record(&mut self, id: ReplicaId, address: &str) -> bool {
        let known = self.known.entry(id).or_default();
        if known.recorded.as_deref() == Some(address) {
            return false;
        }
        let before = known.recorded.replace(address.to_owned());
        known.former = before.or(known.former.take());
        true
    }

    /// Returns a replica's address from the membership.
    pub fn recorded(&self, id: ReplicaId) -> Option<&str> {
        self.known.get(&id)?.recorded.as_deref()
    }

    /// Stores a report unless one from a later incarnation exists. Returns whether the reported
    /// address changed.
    pub fn record_address(&mut self, report: Report) -> bool {
        let known = self.known.entry(report.replica).or_default();
        let is_outdated = |before: &Report| before.incarnation > report.incarnation;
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

    /// Returns the reports of all members, to be passed on to other replicas. A replica that was
    /// offline may not have the current address of any member.
    pub fn reports(&self) -> Vec<Report> {
        let members = self.known.values().filter(|it| it.recorded.is_some());
        members.filter_map(|it| it.reported.clone()).collect()
    }

    /// Searches for a replica by calling `dial` on each candidate address. Returns the first
    /// successful result and its address.
    ///
    /// If a different replica responds at one of these addresses, the addresses of all other
    /// members are tried as well, because two members may have swapped addresses.
    pub fn find<T>(
        &self,
        id: ReplicaId,
        mut dial: impl FnMut(&str) -> DialOutcome<T>,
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

    /// Returns the candidate addresses of all replicas except `these`.
    pub fn of_others(&self, these: [ReplicaId; 2]) -> Vec<String> {
        let others = self.known.keys().filter(|id| !these.contains(id));
        let addresses = others.flat_map(|id| self.of(*id));
        addresses.map(str::to_owned).collect()
    }

    /// Returns the candidate addresses of a replica, most likely first.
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

/// The result of an unsuccessful search.
struct Missed {
    /// Whether a different replica responded at one of the addresses.
    is_taken: bool,
}

/// Dials the addresses in order until the expected replica responds.
fn first_of<T>(
    addresses: &[&str],
    dial: &mut impl FnMut(&str) -> DialOutcome<T>,
) -> Result<(T, String), Missed> {
    let mut is_taken = false;
    for address in addresses {
        match dial(address) {
            DialOutcome::Wanted(found) => return Ok((found, (*address).to_owned())),
            DialOutcome::Another => is_taken = true,
            DialOutcome::Nobody => {}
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

    fn report(replica: ReplicaId, incarnation: u64, address: &str) -> Report {
        Report {
            replica,
            incarnation,
            address: address.into(),
        }
    }

    /// Searches a network that consists of the replicas in `there`. Returns the address found and
    /// all addresses dialed.
    fn search(
        addresses: &Addresses,
        id: ReplicaId,
        there: &[(&str, ReplicaId)],
    ) -> (Option<String>, Vec<String>) {
        let mut dialed = Vec::new();
        let found = addresses.find(id, |address| {
            dialed.push(address.to_owned());
            match there.iter().find(|(at, _)| *at == address) {
                Some((_, who)) if *who == id => DialOutcome::Wanted(()),
                Some(_) => DialOutcome::Another,
                None => DialOutcome::Nobody,
            }
        });
        (found.map(|(_, address)| address), dialed)
    }

    /// A copy of a data directory has a higher incarnation number than the original, so reports
    /// must not take precedence over the recorded address.
    #[test]
    fn recorded_address_is_tried_first() {
        let mut addresses = recorded();
        addresses.record_address(report(TWO, 9, "copy"));
        let both = [("copy", TWO), ("b", TWO)];
        assert_eq!(search(&addresses, TWO, &both).0.as_deref(), Some("b"));
        let gone = search(&addresses, TWO, &both[..1]);
        assert_eq!(gone.0.as_deref(), Some("copy"));
    }

    /// Dialing only a replica's own addresses is not enough, because replicas 2 and 3 may be the
    /// only ones running.
    #[test]
    fn swapped_addresses_are_found() {
        let swapped = [("c", TWO), ("b", THREE)];
        for (id, address) in [(TWO, "c"), (THREE, "b")] {
            let found = search(&recorded(), id, &swapped);
            assert_eq!(found.0.as_deref(), Some(address));
        }
    }

    /// Dialing a wrong address wastes time and makes the replica at that address report a
    /// rejection.
    #[test]
    fn silent_member_is_dialed_only_at_own_address() {
        let found = search(&recorded(), TWO, &[("a", ONE), ("c", THREE)]);
        assert_eq!(found, (None, vec!["b".to_owned()]));
    }

    #[test]
    fn former_address_is_tried() {
        let mut addresses = recorded();
        assert!(addresses.record(TWO, "wrong"));
        assert!(!addresses.record(TWO, "wrong"));
        let found = search(&addresses, TWO, &[("b", TWO)]);
        assert_eq!(found.0.as_deref(), Some("b"));
    }

    /// Reports are relayed between replicas, so they can arrive out of order.
    #[test]
    fn latest_incarnation_report_wins() {
        let mut addresses = recorded();
        addresses.record_address(report(TWO, 5, "new"));
        addresses.record_address(report(TWO, 4, "old"));
        assert_eq!(addresses.reports(), [report(TWO, 5, "new")]);
        addresses.record(TWO, "new");
        // A member that was offline when the address was recorded still needs the report.
        assert_eq!(addresses.reports(), [report(TWO, 5, "new")]);
    }
}
