//! Runs servers with the arguments in our Kubernetes manifest. Only the addresses and the volume's
//! mount point are replaced.

use littleraft_test_support::{free_address, until};
use yaml_rust2::{Yaml, YamlLoader};

use crate::common::{Server, temp_dir};
use crate::ctl::{ctl, members, retry};

const MANIFEST: &str = "packaging/kubernetes.yaml";
const PEERS: &str = "little-raft-peers.default.svc";

/// The client and peer address of each pod.
struct Network([[String; 2]; 5]);

impl Network {
    /// Uses IPv6 if the host has it, which the manifest's `0.0.0.0` must then accept.
    fn new() -> Self {
        let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
        let host = if has_ipv6 { "[::1]" } else { "127.0.0.1" };
        let address = |_| format!("{host}:{}", free_address().port());
        Self(std::array::from_fn(|_| std::array::from_fn(address)))
    }

    fn start_pod(&self, ordinal: usize) -> Server {
        let volume = temp_dir();
        let [client, peer] = &self.0[ordinal];
        let wildcard = |address: &str| format!("0.0.0.0:{}", address.rsplit(':').next().unwrap());
        let localize = |arg: String| {
            let mut arg = arg
                .replace("$(POD)", &format!("little-raft-{ordinal}"))
                .replace("$(PEERS)", PEERS)
                .replace("=/data/", &format!("={}/", volume.path().display()))
                .replace("0.0.0.0:2379", &wildcard(client))
                .replace("0.0.0.0:2380", &wildcard(peer));
            for (pod, [client, peer]) in self.0.iter().enumerate() {
                let host = format!("little-raft-{pod}.{PEERS}");
                arg = arg
                    .replace(&format!("{host}:2379"), client)
                    .replace(&format!("{host}:2380"), peer);
            }
            arg
        };
        let args = container_args().into_iter().map(localize).collect();
        Server::with_args(args, format!("http://{client}"), volume)
    }
}

fn container_args() -> Vec<String> {
    let text = std::fs::read_to_string(MANIFEST).expect("manifest should exist");
    let objects = YamlLoader::load_from_str(&text).expect("manifest should be valid YAML");
    let is_stateful_set = |object: &&Yaml| object["kind"].as_str() == Some("StatefulSet");
    let set = objects.iter().find(is_stateful_set);
    let pod = &set.expect("manifest should have a StatefulSet")["spec"]["template"]["spec"];
    let args = pod["containers"][0]["args"].clone().into_iter();
    args.filter_map(Yaml::into_string).collect()
}

/// Follows `server/docs/install.md`.
#[test]
fn manifest_scales_to_five_members() {
    let network = Network::new();
    let mut pods: Vec<Server> = (0..3).map(|ordinal| network.start_pod(ordinal)).collect();
    let first = pods[0].client_url.clone();
    retry(&first, &["put", "key", "x"]);
    for (ordinal, [_, peer]) in network.0.iter().enumerate().skip(3) {
        let name = format!("little-raft-{ordinal}");
        let url = format!("http://{peer}");
        let add = ["member", "add", &name, "--peer-urls", &url];
        until("the member to be added", || {
            let output = ctl(&[&["--endpoints", &first][..], &add].concat());
            output.status.success() || members(&first).iter().any(|row| row.contains(&url))
        });
    }
    pods.extend((3..5).map(|ordinal| network.start_pod(ordinal)));
    for pod in &pods[3..] {
        until("five voters", || {
            assert_eq!(retry(&pod.client_url, &["get", "key"]), "key\nx\n");
            let rows = members(&pod.client_url);
            rows.iter().filter(|row| row.ends_with("false")).count() == 5
        });
    }
    pods[0].kill();
    pods[1].kill();
    retry(&pods[4].client_url, &["put", "the new members", "vote"]);
}
