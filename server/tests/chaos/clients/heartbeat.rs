//! A client that writes continuously to record when the cluster has a leader.

use std::time::Duration;

use littleraft_api::etcdserverpb::PutRequest;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_launcher::client::timed;

use super::failover::FailoverClient;
use crate::rules::leases::Heartbeat;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(800);

pub async fn write(mut failover_client: FailoverClient) -> Vec<Heartbeat> {
    let stop = failover_client.stop_token();
    let mut heartbeats = Vec::new();
    let writing = async {
        loop {
            let put = PutRequest { key: "beat".into(), ..PutRequest::default() };
            let mut kv = KvClient::new(failover_client.server().channel());
            let response = timed(REQUEST_TIMEOUT, kv.put(put)).await;
            if let Ok(response) = failover_client.check_response(response) {
                heartbeats.push(Heartbeat {
                    at: failover_client.now(),
                    term: response.header.expect("response should have a header").raft_term,
                });
            }
            failover_client.pause(50, 50).await;
        }
    };
    stop.run_until_cancelled(writing).await;
    heartbeats
}
