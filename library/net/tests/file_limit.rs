//! This test has its own binary, because it lowers the limit on open files of its process.
#![cfg(target_os = "linux")]

mod common;

use littleraft_net::Options;
use littleraft_test_support::until;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};

use common::*;

/// Runs `test` while no file can be opened, and `poll` accepts at most `files` descriptors.
fn with_limit(files: u64, test: impl FnOnce()) {
    let original = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(files), ..original }).unwrap();
    test();
    setrlimit(Resource::Nofile, original).unwrap();
}

#[test]
fn failed_system_calls_are_reported_and_retried() {
    let (one, two) = pair(Options { idle_timeout: NEVER, ..Options::default() });
    one.send(&two.address, read(1, 2, 1));
    two.recorder.wait_messages(1);
    // The first error ends a connection, and the later ones occur while waiting to dial.
    with_limit(0, || one.wait_unreachable("poll failed", 5));
    let message = read(1, 2, 2);
    until("the writer has recovered", || {
        one.send(&two.address, message.clone());
        two.recorder.with(|record| record.messages.contains(&message))
    });
    drop((one, two));

    let options = Options { idle_timeout: NEVER, ..Options::default() };
    let endpoint = start(listen_with(options));
    let client = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    with_limit(3, || {
        client.connect(&endpoint.tcp.local_addr().into()).unwrap();
        endpoint.recorder.wait_rejection("Too many open files");
    });
}
