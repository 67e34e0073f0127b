//! Corruption that a running server finds in its log is repaired without a restart.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::common::Server;
use crate::ctl::{soon, until};

const VALUE: &str = "the value of an old entry";

fn flip_a_bit_in_value(path: &Path) {
    let bytes = fs::read(path).expect("segment should exist");
    let mut windows = bytes.windows(VALUE.len());
    let at = windows.position(|window| window == VALUE.as_bytes());
    let at = at.expect("segment should contain the value");
    let file = fs::File::options().write(true).open(path);
    let written = file.and_then(|file| file.write_all_at(&[bytes[at] ^ 1], at as u64));
    written.expect("write should succeed");
}

fn assert_has_value(server: &Server, key: &str) {
    let value = soon(&server.client_url, &["get", key, "--print-value-only"]);
    assert_eq!(value.trim(), VALUE);
}

#[test]
fn corrupt_old_entry_is_repaired_while_the_third_member_is_down() {
    let mut three = Server::three_with(&["--scrub-interval", "200ms"]);
    soon(&three[2].client_url, &["put", "first", "x"]);
    three[2].kill();
    soon(&three[1].client_url, &["put", "old", VALUE]);
    let segment = Path::new(&three[1].flag("--data-dir")).join("raft/0000000000000001.log");
    flip_a_bit_in_value(&segment);
    // Every write needs the corrupt member for its quorum.
    until("the repair to finish", || {
        soon(&three[0].client_url, &["put", "new", VALUE]);
        let log = three[1].logged();
        log.contains("repaired corruption without a restart")
    });
    assert!(!segment.exists());

    three[1].kill();
    three[1].restart();
    assert_has_value(&three[1], "old");
    assert_has_value(&three[1], "new");
    let log = three[1].logged();
    assert!(!log.contains("repair started"), "{log}");
    three[2].restart();
    assert_has_value(&three[2], "old");
}
