//! Stories that are told to a real etcd and to our server. All answers must be equal.

#![allow(dead_code)] // each test uses its part

use std::fmt::Debug;
use std::path::Path;

use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::bound::block_on;
use crate::common::Server;
use crate::common::skipped::skipped;

/// Flags for tests that log in often.
pub const CHEAP_PASSWORDS: [&str; 1] = ["--bcrypt-cost=4"];

/// The answers so far, without what differs between two servers.
#[derive(Default)]
pub struct Told {
    pub answers: Vec<String>,
    /// etcd's locks and elections know no code for an error, only its text.
    pub without_codes: bool,
}

impl Told {
    pub fn tell<T: Debug>(&mut self, what: &str, answer: Result<Response<T>, Status>) {
        let answer = match answer {
            Ok(answer) => format!("{:?}", answer.into_inner()),
            Err(status) if self.without_codes => format!("refused: {}", status.message()),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        };
        let ids = ["cluster_id: ", "member_id: ", "raft_term: "];
        let answer = ids.into_iter().fold(answer, |text, id| blank(&text, id));
        // etcd 3.7 leaves out the leases of keys whose values aren't wanted.
        let answer = blank(&answer, "value: b\"\", lease: ");
        self.answers.push(format!("{what}: {answer}"));
    }
}

/// Removes the number after each `name`.
fn blank(text: &str, name: &str) -> String {
    let mut parts = text.split(name);
    let first = parts.next().unwrap_or_default().to_owned();
    let rest = parts.map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit()));
    rest.fold(first, |text, part| text + name + part)
}

/// Tells a story to both servers, and compares the answers.
pub fn compare<F: Future<Output = Vec<String>>>(story: impl Fn(Channel) -> F) {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD names no etcd; .ci/install-etcd prints one");
    };
    let (etcd, ours) = (
        Server::etcd(Path::new(&etcd)),
        Server::ours_with(&CHEAP_PASSWORDS),
    );
    let (theirs, mine) = block_on(async {
        let theirs = async { story(etcd.channel().await).await };
        let mine = async { story(ours.channel().await).await };
        tokio::join!(theirs, mine)
    });
    let both = theirs.iter().zip(&mine);
    let differences = both.filter(|(theirs, mine)| theirs != mine);
    let differences: Vec<String> = differences
        .map(|(theirs, mine)| format!("etcd: {theirs}\nours: {mine}"))
        .collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert_eq!(theirs.len(), mine.len());
}
