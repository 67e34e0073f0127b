//! Which differences pause a replica, and which are only reported.

use serde::{Deserializer, Serializer};

use super::*;
use crate::exact_values::Cell;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Catalog<const RELEASE: u8 = 0, const VERSION: u32 = 0> {
    owners: Vec<u64>,
    labels: Labels,
    refund: Amount,
    cell: Option<Cell>,
    /// Makes this replica prepare its snapshots in the background.
    #[serde(skip)]
    has_copies: bool,
}

/// The release whose `apply` has another effect.
const CHANGED: u8 = 1;

/// Like the map of a Protocol Buffers message, this is one value in the order of a hash table.
#[derive(Clone, Default)]
struct Labels(HashSet<char>);

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&String::from_iter(&self.0))
    }
}

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(String::deserialize(deserializer)?.chars().collect()))
    }
}

/// Like a decimal number, this is written as "-0", and read as "0".
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "String")]
struct Amount(String);

impl From<String> for Amount {
    fn from(text: String) -> Self {
        Self(text.replace("-0", "0"))
    }
}

#[derive(Serialize, Deserialize)]
enum Edit {
    /// Fills a `Vec` in the order of a hash table.
    AssignOwners,
    SetOwner(u64),
    AddLabels,
    RefundNothing,
    /// Stores bytes that are decoded as text.
    StoreBlob,
    /// Responds with the `Debug` text of a hash table.
    FindUnknownNode,
}

impl<const RELEASE: u8, const VERSION: u32> StateMachine for Catalog<RELEASE, VERSION> {
    type Command = Edit;
    type Response = Result<(), String>;

    const VERSION: u32 = VERSION;

    fn apply(&mut self, edit: Edit, _: &Context) -> Result<(), String> {
        let nodes = HashSet::<u64>::from_iter(0..30);
        match edit {
            Edit::AssignOwners => self.owners.extend(nodes),
            Edit::SetOwner(id) => self.owners = vec![if RELEASE == CHANGED { 2 * id } else { id }],
            Edit::AddLabels => self.labels.0.extend('a'..='z'),
            Edit::RefundNothing => self.refund = Amount("-0".into()),
            Edit::StoreBlob => self.cell = Some(Cell::Blob("abc".into())),
            Edit::FindUnknownNode => return Err(format!("not one of {nodes:?}")),
        }
        Ok(())
    }

    fn clone_for_snapshot(&self) -> Option<Self> {
        self.has_copies.then(|| self.clone())
    }

    fn restore(&mut self, snapshot: Self) {
        *self = Self { has_copies: self.has_copies, ..snapshot };
    }
}

fn start_catalog<const RELEASE: u8, const VERSION: u32>(
    hosts: &Hosts,
    id: u64,
) -> Replica<Catalog<RELEASE, VERSION>> {
    let catalog = move || Catalog { has_copies: id == 2, ..Catalog::default() };
    hosts.track(hosts.initial(id, 3).start(catalog).unwrap())
}

fn edit<M: StateMachine<Command = Edit>>(replica: &Replica<M>, edit: Edit) {
    read(replica, |_| ());
    wait(replica.propose(edit)).unwrap();
    time::sleep(25 * SECOND);
}

fn start_and_edit(hosts: &Hosts, first: Edit) -> [Replica<Catalog>; 3] {
    let replicas = [1, 2, 3].map(|id| start_catalog(hosts, id));
    edit(&replicas[0], first);
    replicas
}

#[track_caller]
fn assert_only_reports<M: StateMachine>(replica: &Replica<M>, cause: &str) {
    assert!(!is_paused(replica));
    let mismatch = replica.status().digest_mismatch.expect("a mismatch should be reported");
    assert!(mismatch.to_string().contains(cause), "{mismatch}");
}

#[test]
fn order_of_a_vec_leaves_one_answer() {
    let hosts = Hosts::new();
    let replicas = start_and_edit(&hosts, Edit::AssignOwners);
    assert_eq!(replicas.iter().filter(|replica| is_paused(replica)).count(), 2);
}

#[test]
fn different_responses_pause_nobody() {
    let hosts = Hosts::new();
    let replicas = start_and_edit(&hosts, Edit::FindUnknownNode);
    replicas.iter().for_each(|replica| assert_only_reports(replica, "responses"));
    let leader = find_leader(&replicas);
    stop([replicas[leader].clone()]);
    edit(&replicas[(leader + 1) % 3], Edit::SetOwner(1));
}

#[test]
fn state_with_a_random_encoding_is_never_paused() {
    let hosts = Hosts::new();
    for replica in start_and_edit(&hosts, Edit::AddLabels) {
        assert_only_reports(&replica, "encoded and decoded");
        assert!(!hosts.has_reported(replica.id().0, "is paused"));
    }
}

/// Only the replicas that have not restarted can see the cause.
#[test]
fn state_that_changes_in_a_snapshot_stays_available() {
    assert_change_in_a_snapshot_is_reported(Edit::RefundNothing);
}

#[test]
fn bytes_that_become_text_in_a_snapshot_are_reported() {
    assert_change_in_a_snapshot_is_reported(Edit::StoreBlob);
}

fn assert_change_in_a_snapshot_is_reported(edit: Edit) {
    let hosts = Hosts::new();
    let [first, second, third] = start_and_edit(&hosts, edit);
    stop([third]);
    let third = start_catalog::<0, 0>(&hosts, 3);
    time::sleep(2 * SECOND);
    for replica in [first, second, third] {
        assert_only_reports(&replica, "encoded and decoded");
    }
}

#[test]
fn state_that_changes_in_a_snapshot_stops_nobody() {
    let hosts = Hosts::new();
    let [_first, _second, third] = start_and_edit(&hosts, Edit::RefundNothing);
    stop([third]);
    let config = test_config(|config| config.stop_on_divergence = true);
    let third = hosts.initial(3, 3).config(config).start(Catalog::<0, 0>::default);
    let third = hosts.track(third.unwrap());
    time::sleep(20 * SECOND);
    assert_eq!((third.status().stopped, is_paused(&third)), (None, false));
}

#[test]
fn later_unstable_value_does_not_end_a_real_pause() {
    let hosts = Hosts::new();
    let replicas = start_and_edit(&hosts, Edit::AssignOwners);
    edit(replicas.iter().find(|one| !is_paused(one)).unwrap(), Edit::RefundNothing);
    assert_eq!(replicas.iter().filter(|one| is_paused(one)).count(), 2);
}

#[test]
fn other_build_is_reported_until_it_agrees_again() {
    let hosts = Hosts::new();
    let [first, _second] = [1, 2].map(|id| start_catalog::<0, 0>(&hosts, id));
    let other = start_catalog::<CHANGED, 0>(&hosts, 3);
    edit(&first, Edit::SetOwner(1));
    assert_only_reports(&first, "another build");
    assert_only_reports(&other, "another build");
    edit(&first, Edit::SetOwner(0));
    assert_eq!([first.status().digest_mismatch, other.status().digest_mismatch], [None; 2]);
}

#[test]
fn other_version_is_not_compared() {
    let hosts = Hosts::new();
    let [first, _second] = [1, 2].map(|id| start_catalog::<0, 0>(&hosts, id));
    let other = start_catalog::<CHANGED, 1>(&hosts, 3);
    edit(&first, Edit::SetOwner(1));
    assert_eq!([first.status().digest_mismatch, other.status().digest_mismatch], [None; 2]);
}

#[test]
fn upgrade_does_not_clear_an_earlier_mismatch() {
    let hosts = Hosts::new();
    let [first, _second, third] = start_and_edit(&hosts, Edit::FindUnknownNode);
    stop([third]);
    let _other = start_catalog::<CHANGED, 0>(&hosts, 3);
    edit(&first, Edit::SetOwner(1));
    edit(&first, Edit::SetOwner(0));
    assert_only_reports(&first, "responses");
}
