//! Runs a scenario against a real etcd and our server, and checks that all responses are equal.

use std::fmt::Debug;
use std::path::Path;

use littleraft_test_support::skipped;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::common::Server;
use crate::common::timeouts::block_on;

/// Flags for tests that authenticate often.
pub const CHEAP_PASSWORDS: [&str; 1] = ["--bcrypt-cost=4"];

/// The responses so far, without the fields that differ between servers.
#[derive(Default)]
pub struct Transcript {
    pub responses: Vec<String>,
    /// Whether to ignore status codes, which etcd's lock and election services do not set.
    pub without_codes: bool,
}

impl Transcript {
    pub fn record<T: Debug>(&mut self, what: &str, response: Result<Response<T>, Status>) {
        let response = match response {
            Ok(response) => format!("{:?}", response.into_inner()),
            Err(status) if self.without_codes => format!("rejected: {}", status.message()),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        };
        let ids = ["cluster_id: ", "member_id: ", "raft_term: "];
        let response = ids.into_iter().fold(response, |text, id| blank(&text, id));
        // etcd 3.7 omits the lease when values are not requested.
        let response = blank(&response, "value: b\"\", lease: ");
        self.responses.push(format!("{what}: {response}"));
    }
}

/// Removes the number after each `name`.
fn blank(text: &str, name: &str) -> String {
    let mut parts = text.split(name);
    let first = parts.next().unwrap_or_default().to_owned();
    let rest = parts.map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit()));
    rest.fold(first, |text, part| text + name + part)
}

/// Runs a scenario against both servers and compares the responses.
pub fn compare<F: Future<Output = Vec<String>>>(scenario: impl Fn(Channel) -> F) {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    let etcd = Server::etcd(Path::new(&etcd));
    let ours = Server::single_with(&CHEAP_PASSWORDS);
    let (expected, actual) = block_on(async {
        let expected = async { scenario(etcd.channel().await).await };
        let actual = async { scenario(ours.channel().await).await };
        tokio::join!(expected, actual)
    });
    let both = expected.iter().zip(&actual);
    let differences = both.filter(|(expected, actual)| expected != actual);
    let differences: Vec<String> =
        differences.map(|(expected, actual)| format!("etcd: {expected}\nours: {actual}")).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert_eq!(expected.len(), actual.len());
}
