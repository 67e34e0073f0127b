//! With authentication, no data reaches a user who has lost a permission, or a member that nobody
//! has added.

use littleraft_api::election::election_client::ElectionClient;
use littleraft_api::election::{CampaignRequest, LeaderRequest};
use littleraft_api::etcdserverpb::auth_client::AuthClient;
use littleraft_api::etcdserverpb::cluster_client::ClusterClient;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::*;
use littleraft_test_support::until;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Streaming};

use crate::common::hostile::{add_users, authenticate, with_token};
use crate::common::timeouts::block_on;
use crate::common::watches::{Watches, watch};
use crate::common::{Server, TIMEOUT, free_url};
use crate::transcript::CHEAP_PASSWORDS;

/// Enables authentication, and returns the tokens of `root` and of `reader`.
async fn prepare(channel: &Channel) -> (String, String) {
    add_users(channel).await;
    (authenticate(channel, "root").await, authenticate(channel, "reader").await)
}

async fn delete_reader(channel: &Channel, root: &str) {
    let request = with_token(root, AuthUserDeleteRequest { name: "reader".into() });
    AuthClient::new(channel.clone()).user_delete(request).await.unwrap();
}

async fn put(channel: &Channel, root: &str, key: String, bytes: usize) {
    let put = PutRequest { key: key.into(), value: vec![7; bytes].into(), ..PutRequest::default() };
    KvClient::new(channel.clone()).put(with_token(root, put)).await.unwrap();
}

async fn assert_is_denied<T>(mut stream: Streaming<T>) {
    let end = loop {
        match timeout(TIMEOUT, stream.message()).await.expect("stream should end") {
            Ok(Some(_)) => {}
            end => break end.map(drop),
        }
    };
    assert_eq!(end.map_err(|status| status.code()), Err(Code::PermissionDenied));
}

/// The client reads nothing until both changes are done, so that the stream finds both at once.
#[test]
fn watch_of_a_deleted_user_receives_no_later_value() {
    let server = Server::single_with(&CHEAP_PASSWORDS);
    block_on(async {
        let channel = server.channel().await;
        let (root, reader) = prepare(&channel).await;
        let mut streams = Vec::new();
        for _ in 0..10 {
            let first = RequestUnion::CreateRequest(watch("k", "l", 0));
            let stream = Watches::open_as(server.channel().await, first, Some(("token", &reader)));
            let mut stream = stream.await.unwrap();
            assert!(!stream.next().await.canceled);
            streams.push(stream);
        }
        for _ in 0..8 {
            put(&channel, &root, "k-old".into(), 1 << 20).await;
        }
        delete_reader(&channel, &root).await;
        put(&channel, &root, "k-new".into(), 1).await;
        for mut stream in streams {
            let end = loop {
                let response = match stream.next_or_end().await {
                    Ok(Some(response)) if !response.canceled => response,
                    end => break end,
                };
                let mut values = response.events.iter().flat_map(|event| &event.kv);
                assert!(values.all(|kv| kv.key == "k-old"));
            };
            assert_eq!(end.map_err(|status| status.code()), Err(Code::Unavailable));
        }
    });
}

#[test]
fn observer_range_and_backup_of_a_deleted_user_end() {
    let server = Server::single_with(&CHEAP_PASSWORDS);
    block_on(async {
        let channel = server.channel().await;
        let (root, _) = prepare(&channel).await;
        let grant = AuthUserGrantRoleRequest { user: "reader".into(), role: "root".into() };
        AuthClient::new(channel.clone()).user_grant_role(with_token(&root, grant)).await.unwrap();
        let reader = authenticate(&channel, "reader").await;
        // The streams must not fit into the buffers of their connections.
        for number in 0..24 {
            put(&channel, &root, format!("k{number}"), 1 << 20).await;
        }
        let mut elections = ElectionClient::new(channel.clone());
        let campaign = CampaignRequest { name: "e".into(), ..CampaignRequest::default() };
        elections.campaign(with_token(&root, campaign)).await.unwrap();
        let observer = elections.observe(with_token(&reader, LeaderRequest { name: "e".into() }));
        let observer = observer.await.unwrap().into_inner();
        let all =
            RangeRequest { key: "k".into(), range_end: "l".into(), ..RangeRequest::default() };
        let mut kv = KvClient::new(server.channel().await);
        let range = kv.range_stream(with_token(&reader, all)).await.unwrap().into_inner();
        let mut maintenance = MaintenanceClient::new(server.channel().await);
        let backup = maintenance.snapshot(with_token(&reader, SnapshotRequest {})).await.unwrap();

        delete_reader(&channel, &root).await;
        assert_is_denied(observer).await;
        assert_is_denied(range).await;
        assert_is_denied(backup.into_inner()).await;
    });
}

#[test]
fn join_needs_member_add_only_with_authentication() {
    let flags = [&CHEAP_PASSWORDS[..], &["--initial-cluster-token", "production"]].concat();
    let server = Server::single_with(&flags);
    let contact = server.flag("--listen-peer-urls");
    let second = Server::joining_at("two", &free_url(), &contact);
    until("the member without a token to join", || second.is_ready());

    let root = block_on(async { prepare(&server.channel().await).await.0 });
    let peer = free_url();
    let mut third = Server::joining_with("three", &peer, &contact, &flags);
    until("the rejected member to exit", || third.exit_status().is_some());
    assert!(!third.wait().success());
    assert!(third.logged().contains("run `member add`"), "{}", third.logged());
    block_on(async {
        let mut cluster = ClusterClient::new(server.channel().await);
        let list = cluster.member_list(with_token(&root, MemberListRequest::default())).await;
        assert_eq!(list.unwrap().into_inner().members.len(), 2);
        let add = MemberAddRequest { peer_ur_ls: vec![peer], is_learner: true };
        cluster.member_add(with_token(&root, add)).await.unwrap();
    });
    third.restart();
    until("the added member to join", || third.logged().contains("serving clients"));
}
