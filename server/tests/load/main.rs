//! Tests of servers under load while members, disks and hosts fail. Only a few of them run
//! concurrently. Run them with `server/run-tests --test load`.

// Some imports and helpers are used only by tests that need Linux.
#![cfg_attr(not(target_os = "linux"), allow(unused_imports, dead_code))]

mod cluster;
#[path = "../common/mod.rs"]
mod common;
mod concurrency;
mod failover;
#[cfg(target_os = "linux")]
mod full_disk;
mod kill;
mod progress;
mod reconfigure;
mod renewals;
mod slow_watchers;
mod unknown_peers;
mod unread_responses;
mod watch_failover;
