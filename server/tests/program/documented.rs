//! Checks that `server/docs/etcd-compatibility.md` accurately lists every method, flag and
//! metric.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use clap::Args;
use littleraft_server::config::{EtcdFlags, ServeArgs};

use crate::common::timeouts::{self, block_on};
use crate::common::{PROGRAM, Server, http};

/// Returns the table rows in the section `title`, as a map from name to description.
fn rows(title: &str) -> BTreeMap<String, String> {
    let document = fs::read_to_string("docs/etcd-compatibility.md").expect("path should exist");
    let section = document.split("\n## ").find(|section| section.starts_with(title));
    let lines = section.expect("section should exist").lines();
    let rows = lines.filter_map(|line| line.strip_prefix("| `")?.split_once("` | "));
    let rows = rows.map(|(name, description)| (name.to_owned(), description.to_owned()));
    rows.collect()
}

fn methods() -> Vec<String> {
    let mut methods = Vec::new();
    for file in fs::read_dir("api/proto").expect("path should exist") {
        let file = file.expect("directory should be readable").path();
        let mut service = String::new();
        for line in fs::read_to_string(file).expect("file should be readable").lines() {
            let second = line.split([' ', '(']).filter(|word| !word.is_empty()).nth(1);
            match second {
                Some(name) if line.starts_with("service ") => service = name.into(),
                Some(name) if line.starts_with("  rpc ") => {
                    methods.push(format!("{service}.{name}"))
                }
                _ => {}
            }
        }
    }
    methods.sort();
    methods
}

/// Returns the flags that `add` adds to a command, without etcd's `experimental-` prefix.
fn flags(add: fn(clap::Command) -> clap::Command) -> Vec<String> {
    let command = add(clap::Command::new("serve"));
    let flags = command.get_arguments().filter_map(|arg| arg.get_long());
    let flags = flags.map(|flag| flag.strip_prefix("experimental-").unwrap_or(flag));
    let mut flags: Vec<_> = flags.map(|flag| format!("--{flag}")).collect();
    flags.sort();
    flags.dedup();
    flags
}

#[test]
fn every_method_is_documented() {
    let rows = rows("Methods");
    assert_eq!(rows.keys().cloned().collect::<Vec<_>>(), methods());
    for (name, description) in rows {
        let starts_with =
            ["same", "differs: ", "extension: "].map(|prefix| description.starts_with(prefix));
        assert!(starts_with.contains(&true), "{name}: {description}");
    }
}

#[test]
fn every_flag_is_documented_correctly() {
    let rows = rows("Flags");
    let all = flags(ServeArgs::augment_args);
    assert_eq!(rows.keys().cloned().collect::<Vec<_>>(), all);
    let starts_with = |word: &str| {
        let rows = rows.iter().filter(|(_, description)| description.starts_with(word));
        rows.map(|(flag, _)| flag.clone()).collect::<Vec<_>>()
    };
    let missing = starts_with("ignored");
    let rejected = starts_with("rejected: ");
    let mut without_effect = [&missing[..], &rejected].concat();
    without_effect.sort();
    assert_eq!(without_effect, flags(EtcdFlags::augment_args));
    let rest = ["same", "differs: ", "extension: "].map(|word| starts_with(word).len());
    assert_eq!(rest.iter().sum::<usize>() + without_effect.len(), all.len());
    for flag in rejected {
        let serve = timeouts::output(Command::new(PROGRAM).args(["serve", &format!("{flag}=x")]));
        let logged = String::from_utf8_lossy(&serve.stderr).into_owned();
        assert!(serve.status.code() == Some(2) && logged.contains(&flag), "{logged}");
    }
}

#[test]
fn every_metric_is_documented() {
    let server = Server::single();
    block_on(server.channel());
    let document = http(server.address(), "/metrics");
    let types = document.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let printed = types.filter_map(|line| line.split(' ').next());
    let rows = rows("Metrics");
    let missing: Vec<&str> = printed.filter(|name| !rows.contains_key(*name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
