//! A client that writes continuously to record when the cluster has a leader.

use std::time::Duration;

use little_raft_api::etcdserverpb::PutRequest;
use little_raft_api::etcdserverpb::kv_client::KvClient;
use little_raft_cli::demo::client::timed;

use super::roamer::FailoverClient;
use crate::rules::leases::Beat;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(800);

pub async fn write(mut roamer: FailoverClient) -> Vec<Beat> {
    let (end, mut beats) = (roamer.end(), Vec::new());
    let writing = async {
        loop {
            let put = PutRequest {
                key: "beat".into(),
                ..PutRequest::default()
            };
            let mut kv = KvClient::new(roamer.server().channel());
            let answer = timed(REQUEST_TIMEOUT, kv.put(put)).await;
            if let Ok(answer) = roamer.check_response(answer) {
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
