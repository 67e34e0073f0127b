//! A cluster is closed by default, and one shared secret protects it on a network.

use std::fs;
use std::time::Duration;

use littleraft::config::Tls;
use littleraft::disk::MemoryDisk;
use littleraft::error::{JoinErrorKind, StartError};
use littleraft::membership::MemberChange;
use littleraft::raw::{Bytes, Encoding, InMemory, JoinPolicy, RawStateMachine};
use littleraft::request::ProposeOptions;
use littleraft::{Builder, Context, Replica};
use littleraft_test_support::Relay;
use littleraft_testing::{App, Test, Work};

use crate::common::hosts::{
    Hosts, await_leadership, await_status, await_voters, commands, propose, with_token,
};
use crate::common::{Journal, stop, wait};

const OLD: &str = "4f1c09d2a6b87e35f0c1d94b7a2e6c58";
const NEW: &str = "b7a2e6c584f1c09d2a6b87e35f0c1d94";

type Settings = fn(Builder<Journal>) -> Builder<Journal>;

/// Returns the builder of a sole member, for a start that must fail.
fn alone() -> Builder<Journal> {
    Replica::builder(1).members([(1, "127.0.0.1:1")]).listen("127.0.0.1:0").disk(MemoryDisk::new())
}

#[test]
fn address_beyond_loopback_needs_a_secret() {
    let builders = [
        alone().listen("0.0.0.0:0"),
        Replica::builder(1).members([(1, "192.0.2.1:7001")]).disk(MemoryDisk::new()),
        alone().members([(1, "127.0.0.1:1"), (2, "[2001:db8::2]:7001")]),
        alone().join(["192.0.2.1:7001"]),
        // This is not an IP address to Rust, but glibc resolves it without DNS.
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        alone().join(["0xc0000201:7001"]),
    ];
    for builder in builders {
        let error = builder.start(Journal::default).unwrap_err().to_string();
        for part in ["Tls::from_secret_file(", "`tls-ring`", "`allow_unauthenticated`"] {
            assert!(error.contains(part), "{error}");
        }
    }
}

#[test]
fn relay_sees_commands_only_without_a_secret() {
    let open: Settings = |builder| builder;
    let closed: Settings = |builder| builder.tls(Tls::from_secrets([OLD]));
    for (settings, is_visible) in [(open, true), (closed, false)] {
        let hosts = Hosts::tcp();
        let relays = [1, 2].map(|id| Relay::to(hosts.address(id)));
        let members = [(1, relays[0].address), (2, relays[1].address)];
        let replicas = [1, 2].map(|id| {
            let builder = hosts.builder(id).members(members).listen(hosts.address(id));
            hosts.start(settings(builder.address(members[id as usize - 1].1)))
        });
        propose(&replicas[0], "correct horse");
        assert_eq!(relays.iter().any(|relay| relay.has_seen("correct horse")), is_visible);
        assert!(!relays.iter().any(|relay| relay.has_seen(OLD)));
    }
}

#[test]
fn unusable_secret_prevents_the_start_and_is_not_shown() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name, text: &str| {
        fs::write(dir.path().join(name), text).unwrap();
        Tls::from_secret_file(dir.path().join(name))
    };
    for (tls, reason) in [
        (Tls::from_secrets([OLD, &OLD[1..]]), "at least 32"),
        (Tls::from_secrets(["", "\n"]), "at least 32"),
        (Tls::from_secrets([format!("{OLD} # since May")]), "without spaces"),
        (file("comment", &format!("{OLD} # since May")), "line 1 of"),
        (file("short", &OLD[1..]), "short must be a secret"),
        (file("wrapped", &format!("{OLD}\n{}", &OLD[..24])), "line 2 of"),
        (file("empty", "# production\n"), "empty contains no secret"),
        (Tls::from_secret_file(dir.path().join("missing")), "missing: "),
    ] {
        let builder = alone().tls(tls.clone());
        let shown = format!("{tls:?} {builder:?}");
        let error = builder.start(Journal::default).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        assert!(!format!("{shown} {error} {error:?}").contains(&OLD[1..9]));
    }
}

#[test]
fn request_names_a_different_secret() {
    let hosts = Hosts::tcp();
    let start = |id, secret| hosts.start(hosts.initial(id, 2).tls(Tls::from_secrets([secret])));
    let (first, _second) = (start(1, OLD), start(2, NEW));
    await_status(&first, |status| status.rejected.is_some());
    let options = ProposeOptions::new().timeout(Duration::from_millis(10));
    let error = wait(first.propose_with("written".into(), options)).unwrap_err();
    assert!(error.to_string().contains("different secrets"), "{error}");
}

#[test]
fn edited_file_has_the_same_secret() {
    let hosts = Hosts::tcp();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cluster-secret");
    fs::write(&path, format!("\u{feff}# production\r\n\r\n {OLD} \r\n")).unwrap();
    let first = hosts.start(hosts.initial(1, 2).tls(Tls::from_secret_file(path)));
    let _second = hosts.start(hosts.initial(2, 2).tls(Tls::from_secrets([format!("{OLD}\n")])));
    propose(&first, "written");
}

#[test]
fn cluster_is_closed_and_its_secret_rotated_in_rolling_restarts() {
    let steps: [Settings; 5] = [
        |builder| builder.tls(Tls::from_secrets([OLD])).allow_unauthenticated(),
        |builder| builder.tls(Tls::from_secrets([OLD])),
        |builder| builder.tls(Tls::from_secrets([OLD, NEW])),
        |builder| builder.tls(Tls::from_secrets([NEW, OLD])),
        |builder| builder.tls(Tls::from_secrets([NEW])),
    ];
    let hosts = Hosts::tcp();
    let mut replicas = hosts.start_three();
    for settings in steps {
        for (at, id) in [1, 2, 3].into_iter().enumerate() {
            stop([replicas[at].clone()]);
            replicas[at] = hosts.start(settings(hosts.initial(id, 3)));
            replicas.iter().for_each(|replica| propose(replica, "written"));
        }
    }
    assert!(commands(&replicas[0]).len() >= 45);
}

#[tokio::test(start_paused = true)]
async fn test_cluster_runs_the_deployed_builder_without_its_secret() {
    let app = App::with(|builder, _| {
        builder.tls(Tls::from_secret_file("missing")).listen("0.0.0.0:7001").start(Journal::default)
    });
    let test = Test::new(app);
    test.run(async |cluster| assert_eq!(cluster.any().await.propose("a".into()).await, Ok(1)))
        .await;
}

#[track_caller]
fn rejection<M: RawStateMachine>(joiner: &Replica<M>) -> JoinErrorKind {
    match wait(joiner.started()) {
        Err(StartError::NotAccepted(error)) => error.kind(),
        other => panic!("the replica should be rejected: {other:?}"),
    }
}

#[test]
fn missing_token_is_wrong_unless_the_replica_is_listed() {
    let hosts = Hosts::new();
    let [first, ..] = hosts.start_three_with(|builder| with_token(builder, "production"));
    let start = || hosts.start(with_token(hosts.joining(4, 1), ""));
    let stranger = start();
    assert_eq!(rejection(&stranger), JoinErrorKind::OtherToken);
    assert_eq!(first.status().membership.members.len(), 3);

    stop([stranger]);
    wait(first.change_members(MemberChange::new().add_learner(4, hosts.address(4)))).unwrap();
    assert_eq!(commands(&start()), commands(&first));
}

/// Admits only listed replicas after its first command.
#[derive(Default)]
struct Door(bool);

impl RawStateMachine for Door {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = ();
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> std::io::Result<()> {
        self.0 = true;
        Ok(())
    }

    /// Fails once the door is closed, so that a restart has to apply the command again.
    fn snapshot(&self) -> std::io::Result<Vec<u8>> {
        if self.0 { Err(std::io::ErrorKind::Unsupported.into()) } else { Ok(Vec::new()) }
    }

    fn restore(&mut self, _: &mut dyn std::io::Read) -> std::io::Result<()> {
        Ok(())
    }

    fn join_policy(&self) -> JoinPolicy {
        if self.0 { JoinPolicy::ListedOnly } else { JoinPolicy::TokenOptional }
    }
}

#[test]
fn new_leader_admits_nobody_by_an_outdated_state() {
    let hosts = Hosts::new();
    let start = |builder: Builder<Door>| hosts.track(builder.start(Door::default).unwrap());
    let first = start(hosts.initial(1, 1));
    await_voters(&first);
    wait(first.propose(Bytes::new())).unwrap();
    stop([first]);

    hosts.hub().slow_down(1, Work::Apply, Duration::from_secs(5));
    let first = start(hosts.initial(1, 1));
    await_leadership(&first);
    assert_eq!(rejection(&start(hosts.joining(2, 1))), JoinErrorKind::NotListed);
    await_status(&first, |status| status.membership.members.len() == 1);
}
