//! A client that writes continuously to record when the cluster has a leader.

use std::time::Duration;

use little_raft_api::etcdserverpb::PutRequest;
use little_raft_api::etcdserverpb::kv_client::KvClient;
use little_raft_cli::demo::client::timed;

use super::roamer::Roamer;
use crate::rules::leases::Beat;

const PATIENCE: Duration = Duration::from_millis(800);

pub async fn write(mut roamer: Roamer) -> Vec<Beat> {
    let (end, mut beats) = (roamer.end(), Vec::new());
    let writing = async {
        loop {
            let put = PutRequest {
                key: "beat".into(),
                ..PutRequest::default()
            };
            let mut kv = KvClient::new(roamer.server().channel());
            let answer = timed(PATIENCE, kv.put(put)).await;
            if let Ok(answer) = roamer.heed(answer) {
                beats.push(Beat {
                    at: roamer.now(),
                    term: answer.header.expect("response should have a header").raft_term,
                });
            }
            roamer.pause(50, 50).await;
        }
    };
    end.run_until_cancelled(writing).await;
    beats
}
