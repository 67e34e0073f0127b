//! Servers that have much to do, while members, disks and machines fail. Only some of these tests run at once.

#[path = "../bound/mod.rs"]
mod bound;
#[path = "../common/mod.rs"]
mod common;
mod full_disk;
#[path = "../kept/mod.rs"]
mod kept;
mod kill;
mod progress;
mod regroup;
mod renewals;
mod slow_watchers;
mod survivors;
mod three;
mod turns;
mod unknown_peers;
mod unread;
mod watch_elsewhere;
#[path = "../watches/mod.rs"]
mod watches;
