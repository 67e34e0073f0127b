//! Files and values as people save and type them, and commands that they paste.

use std::fs;
use std::path::Path;
use std::process::Command;

use littleraft_input::pem;
use littleraft_test_support::{Authority, saved_forms, until};

use crate::common::timeouts::output;
use crate::common::{PROGRAM, Server, free_url, temp_dir};
use crate::ctl::{after, ctl, retry, text};

/// A name that a shell would split and expand.
const AWKWARD: &str = "it's my $data";

/// Returns the words that a shell passes to a program, after it has run `setup`.
fn shell_words(setup: &str, words: &str) -> Vec<String> {
    let script = format!("{setup}\nprintf '%s\\n' {words}");
    let printed = output(Command::new("sh").args(["-c", &script]));
    text(&printed.stdout).lines().map(Into::into).collect()
}

#[track_caller]
fn assert_has_word(printed: &str, command: &str, word: &str) {
    let words = shell_words("", after(printed, command));
    assert!(words.iter().any(|other| other == word), "{words:?} in {printed}");
}

#[test]
fn boolean_variables_are_spelled_as_in_etcd() {
    let environment = [
        "ETCD_CLIENT_CERT_AUTH=False",
        "ETCD_FORCE_NEW_CLUSTER=0",
        "ETCD_ENABLE_GRPC_GATEWAY=True",
        "ETCD_PRE_VOTE=T",
        "LITTLE_RAFT_WITNESS=FALSE",
    ];
    let server = Server::single_with_env(&environment, &[]);
    retry(&server.client_url, &["put", "key", "x"]);
    assert!(!server.logged().contains("no effect"), "{}", server.logged());

    let mut client = Command::new(PROGRAM);
    client.env("ETCDCTL_INSECURE_TRANSPORT", "True").env("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "0");
    let listed = output(client.args(["--endpoints", &server.client_url, "member", "list"]));
    assert!(listed.status.success(), "{listed:?}");
}

#[test]
fn client_authentication_needs_a_ca_in_each_spelling() {
    for value in ["true", "True", "1"] {
        let flag = format!("--client-cert-auth={value}");
        let failed = ctl(&["serve", &flag, "--listen-client-urls=invalid"]);
        assert!(text(&failed.stderr).contains("--trusted-ca-file"), "{failed:?}");
        assert_eq!(failed.status.code(), Some(2));
    }
}

#[test]
fn client_lists_may_have_spaces_and_a_trailing_comma() {
    let server = Server::single();
    retry(&server.client_url, &["put", "key", "x"]);
    let endpoints = format!(" {0}, {0},", server.client_url);
    let urls = format!("--peer-urls= {},", free_url());
    let listed = ctl(&["--endpoints", &endpoints, "member", "list"]);
    assert!(listed.status.success(), "{listed:?}");
    retry(&endpoints, &["endpoint", "status"]);
    retry(&server.client_url, &["member", "add", "second", "--learner", &urls]);
}

#[test]
fn server_and_client_read_pem_in_each_saved_form() {
    let dir = temp_dir();
    let [other, authority] = ["other", "ours"].map(|name| Authority::new(&dir.path().join(name)));
    let own = authority.issue("own");
    let revoked = authority.revoke(&[&authority.issue("lost")]);
    let read = |path: &Path| fs::read_to_string(path).expect("file should be readable");
    let bundle = read(&other.certificate()).trim_end().to_owned() + &read(&authority.certificate());
    let list = format!("Issued on Monday\n{}", read(&revoked));
    let forms = [read(&own.certificate), read(&own.key), bundle, list].map(|pem| saved_forms(&pem));
    let paths = ["cert", "key", "ca", "crl"].map(|name| dir.path().join(name));
    let save = |index: usize| {
        for (path, forms) in paths.iter().zip(&forms) {
            fs::write(path, &forms[index].1).expect("file should be writable");
        }
    };
    save(0);
    assert_eq!(pem::certificates(&paths[2]).expect("bundle should be valid").len(), 2);
    let [cert, key, ca, crl] = paths.each_ref().map(|path| path.to_str().expect("UTF-8"));
    let flags = ["--cert-file", cert, "--key-file", key, "--trusted-ca-file", ca];
    let server = Server::single_with(&[&flags[..], &["--client-crl-file", crl]].concat());
    for index in 0..forms[0].len() {
        save(index);
        retry(&server.client_url, &["--cert", cert, "--key", key, "--cacert", ca, "put", "k", "x"]);
    }
}

#[test]
fn settings_of_member_add_can_be_pasted() {
    let server = Server::single();
    retry(&server.client_url, &["put", "key", "x"]);
    let add = ["member", "add", AWKWARD, "--learner", "--peer-urls", &free_url()];
    let printed = retry(&server.client_url, &add);
    let (_, settings) = printed.split_once("\n\n").expect("settings should follow the result");
    let words = shell_words(settings, r#""$ETCD_NAME" "$ETCD_INITIAL_CLUSTER""#);
    assert!(words[0] == AWKWARD && words[1].contains(AWKWARD), "{words:?}");
}

#[test]
fn command_of_restore_can_be_pasted() {
    let server = Server::single();
    retry(&server.client_url, &["put", "key", "x"]);
    let dir = temp_dir();
    let [backup, data] = ["backup", AWKWARD].map(|name| dir.path().join(name));
    let [backup, data] = [&backup, &data].map(|path| path.to_str().expect("UTF-8"));
    retry(&server.client_url, &["snapshot", "save", backup]);
    let restored = ctl(&["snapshot", "restore", backup, "--data-dir", data]);
    assert_has_word(&text(&restored.stdout), "little-raft serve", data);
}

#[test]
fn commands_of_recover_can_be_pasted() {
    let mut servers = Server::three();
    retry(&servers[0].client_url, &["put", "key", "x"]);
    servers.iter_mut().for_each(Server::kill);
    let original = servers[0].flag("--data-dir");
    let data = format!("{original} {AWKWARD}");
    fs::rename(original, &data).expect("directory should be writable");
    let described = ctl(&["recover", "--data-dir", &data]);
    assert_has_word(&text(&described.stdout), "little-raft recover", &data);
    let recovered = ctl(&["recover", "--data-dir", &data, "--accept-data-loss"]);
    assert_has_word(&text(&recovered.stdout), "little-raft serve", &data);
}

#[test]
fn command_for_an_unlisted_member_can_be_pasted() {
    let first = Server::single();
    retry(&first.client_url, &["put", "key", "x"]);
    let peer_url = free_url();
    let members = format!("default={},{AWKWARD}={peer_url}", first.flag("--listen-peer-urls"));
    let second = Server::joining(AWKWARD, &peer_url, &members, &[]);
    until("the hint", || second.logged().contains("run `little-raft member add"));
    let logged = second.logged();
    let (command, _) = after(&logged, "if it is new, run `").split_once('`').expect("backticks");
    assert_has_word(command, "little-raft member add", AWKWARD);
}
