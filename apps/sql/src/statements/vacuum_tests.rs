//! Tests of `VACUUM`.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use crate::files::pages::PAGE_BYTES;
use crate::fixtures::{TestDatabase, code, query};
use crate::statements::hrana::Statements;
use crate::statements::session::Freshness;
use crate::statements::vacuum;

const FILL: &str = "INSERT INTO t SELECT randomblob(3000) FROM generate_series(1, 100)";

#[test]
fn vacuum_shrinks_the_file_and_keeps_row_ids() {
    let database = TestDatabase::new();
    let mut client = database.session();
    for _ in 0..2 {
        let script = format!("{FILL};; /* compact */ vacuum main; DELETE FROM t WHERE rowid != 70");
        assert_eq!(client.execute_all(&script), Ok(()));
        assert_eq!(database.pipeline(&["VACUUM"])[0].get("code"), None);
        assert_eq!(database.file_bytes(), 2 * PAGE_BYTES as u64);
        assert_eq!(query(&mut client, "SELECT rowid FROM t"), Ok(vec![70]));
        database.file().verify().unwrap();
    }
}

#[test]
fn reader_keeps_its_snapshot_during_vacuum() {
    let database = TestDatabase::new();
    let mut reader = database.session();
    assert_eq!(
        reader.execute_all(&format!("{FILL}; BEGIN; SELECT 1 FROM t LIMIT 1")),
        Ok(())
    );
    assert_eq!(
        database.pipeline(&["DELETE FROM t", "VACUUM"])[1].get("code"),
        None
    );
    assert_eq!(
        query(&mut reader, "SELECT count(DISTINCT x) FROM t"),
        Ok(vec![100])
    );
    assert_eq!(code(&mut reader, "COMMIT"), None);
    assert_eq!(query(&mut reader, "PRAGMA page_count"), Ok(vec![2]));
}

#[test]
fn vacuum_is_rejected_in_transactions_and_stale_reads() {
    let database = TestDatabase::new();
    let failure = database.session().execute_all("BEGIN; VACUUM").unwrap_err();
    assert!(
        failure.message.contains("within a transaction"),
        "{failure}"
    );
    let mut stale = database.session_with(Freshness::Stale);
    assert_eq!(code(&mut stale, "VACUUM"), Some("SQLITE_READONLY"));
}

#[test]
fn vacuum_respects_the_statement_timeout() {
    let database = TestDatabase::new();
    assert_eq!(code(&mut database.session(), FILL), None);
    let hooks = Arc::clone(&database.client().hooks);
    hooks.set_interrupt(None, Duration::ZERO);
    let result = vacuum::run(&database.service, &database.default_database(), &hooks);
    assert_eq!(result.unwrap_err().code, "SQLITE_INTERRUPT");
}

#[test]
fn vacuum_does_not_replicate_corruption() {
    let database = TestDatabase::new();
    let mut client = database.session();
    let script = format!("{FILL}; DELETE FROM t; INSERT INTO t VALUES ('intact'); VACUUM");
    assert_eq!(client.execute_all(&script), Ok(()));
    let before = database.default_database().expected();
    let file = File::options()
        .write(true)
        .open(&database.file().stored.path)
        .unwrap();
    file.write_all_at(b"broken", 2 * PAGE_BYTES as u64 - 6)
        .unwrap();
    assert_eq!(code(&mut client, "VACUUM"), Some("DATABASE_CORRUPT"));
    assert_eq!(database.default_database().expected(), before);
}
