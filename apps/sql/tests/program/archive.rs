//! Tests point-in-time recovery of all databases and of a single one.

use std::fs;
use std::thread;

use crate::common::archived::{Archived, eventually, now};
use crate::common::program::Program;
use serde_json::{Value, json};

const SQL: &str = env!("CARGO_BIN_EXE_little-raft-sql");

/// Runs a statement and returns the first value of its result.
fn run(sql: &Program, name: &str, statement: &str) -> Value {
    let body =
        json!({"requests": [{"type": "execute", "stmt": {"sql": statement}}, {"type": "close"}]});
    let (_, text) = sql.call(&format!("POST /dev/{name}/v2/pipeline"), &body.to_string());
    let answer: Value = serde_json::from_str(&text).expect(&text);
    assert_eq!(answer["results"][0]["type"], "ok", "{text}");
    answer["results"][0]["response"]["result"]["rows"][0][0]["value"].clone()
}

fn rows(sql: &Program, name: &str) -> Value {
    run(sql, name, "SELECT group_concat(x) FROM t")
}

fn manage(sql: &Program, method: &str, path: &str, body: &str) -> String {
    let (status, text) = sql.call(&format!("{method} /v1/namespaces{path}"), body);
    assert_eq!(status, 200, "{text}");
    text
}

/// Creates a database whose table has the row `old`.
fn create(sql: &Program, name: &str) {
    let limit = r#"{"statement_timeout_ms": 54321}"#;
    manage(sql, "POST", &format!("/{name}/create"), limit);
    run(sql, name, "CREATE TABLE t AS SELECT 'old' AS x");
}

fn at(moment: &str) -> String {
    json!({ "timestamp": moment }).to_string()
}

fn rejection(sql: &Program, path: &str, moment: &str) -> String {
    let (status, text) = sql.call(&format!("POST /v1/namespaces{path}"), &at(moment));
    assert_ne!(status, 200);
    text
}

#[test]
fn cluster_is_restored_to_before_a_mistake() {
    let cluster = Archived::new(SQL, 3);
    let sql = cluster.start(&[]);
    create(&sql[0], "ada");
    let before = cluster.moment();
    run(&sql[1], "ada", "UPDATE t SET x = 'wrong'");
    let after = cluster.moment();
    drop(sql);

    cluster.restore(&before);
    let sql = cluster.start(&[]);
    run(&sql[2], "ada", "INSERT INTO t VALUES ('new')");
    create(&sql[0], "bob");
    assert_eq!(rows(&sql[1], "ada"), "old,new");
    let later = cluster.moment();
    // The cluster can restore points in time from both its parent timeline and its own timeline.
    // Each replica forwards the requests to the leader.
    for (index, replica) in sql.iter().enumerate() {
        manage(replica, "POST", &format!("/ada/fork/{index}"), &at(&after));
        assert_eq!(rows(replica, &index.to_string()), "wrong");
        run(replica, "ada", "DELETE FROM t");
        manage(replica, "POST", "/ada/restore", &at(&later));
        assert_eq!(rows(replica, "ada"), "old,new");
    }
}

#[test]
fn one_database_is_restored_while_another_accepts_writes() {
    let cluster = Archived::new(SQL, 1);
    let sql = &cluster.start(&[])[0];
    create(sql, "ada");
    create(sql, "bob");
    let before = cluster.moment();
    run(sql, "ada", "DROP TABLE t");
    let mut count = 1;
    thread::scope(|scope| {
        let restoring = scope.spawn(|| {
            manage(sql, "POST", "/ada/fork/earlier", &at(&before));
            manage(sql, "POST", "/ada/restore", &at(&before));
        });
        while !restoring.is_finished() {
            run(sql, "bob", "INSERT INTO t VALUES ('new')");
            count += 1;
        }
    });
    assert_eq!(run(sql, "bob", "SELECT count(*) FROM t"), count.to_string());
    assert_eq!([rows(sql, "earlier"), rows(sql, "ada")], ["old", "old"]);
    assert_eq!(scratch_files(&cluster), 0);
}

fn scratch_files(cluster: &Archived) -> usize {
    let files = fs::read_dir(cluster.path("1/state")).expect("directory should exist");
    let is_scratch = |name: &str| name.starts_with("replay-");
    let names = files.flatten().map(|file| file.file_name());
    names
        .filter(|name| is_scratch(&name.to_string_lossy()))
        .count()
}

#[test]
fn deleted_database_can_be_restored_and_exported() {
    let cluster = Archived::new(SQL, 1);
    drop(cluster.start(&[]));
    // A crash during a replay leaves this directory behind.
    fs::create_dir_all(cluster.path("1/state/replay-0/databases"))
        .expect("directory should be created");
    let sql = &cluster.start(&[])[0];
    assert_eq!(scratch_files(&cluster), 0);
    create(sql, "ada");
    let before = cluster.moment();
    manage(sql, "DELETE", "/ada", "");
    manage(sql, "POST", "/ada/restore", &at(&before));
    assert_eq!(rows(sql, "ada"), "old");
    assert!(manage(sql, "GET", "/ada/config", "").contains("54321"));

    let export = ["export", "archive", "ada", "ada.sqlite", "--at", &before];
    cluster.run(&export).expect("export should succeed");
    let file =
        rusqlite::Connection::open(cluster.path("ada.sqlite")).expect("exported file should open");
    let row = file.query_row("SELECT x FROM t", [], |row| row.get(0));
    assert_eq!(row, Ok("old".to_owned()));
    assert!(
        cluster
            .run(&export)
            .is_err_and(|error| error.contains("exists"))
    );
}

#[test]
fn rejected_restore_reports_the_reason_and_creates_nothing() {
    let cluster = Archived::new(SQL, 1);
    let sql = &cluster.start(&[])[0];
    create(sql, "ada");
    let moment = &cluster.moment();
    for (path, moment, reason) in [
        ("/ada/fork/new", "2001-01-01T00:00:00", "MOMENT_NOT_FOUND"),
        ("/ada/fork/new", "yesterday", "expected a time such as"),
        ("/ada/fork/default", moment, "NAMESPACE_EXISTS"),
        ("/new/restore", moment, "database `new` did not exist"),
        ("/new/create", moment, "accept a timestamp"),
    ] {
        let text = rejection(sql, path, moment);
        assert!(text.contains(reason), "{text}");
    }
    let small = json!({"timestamp": moment, "max_db_size": "4 kB"}).to_string();
    let (_, text) = sql.call("POST /v1/namespaces/ada/fork/new", &small);
    assert!(text.contains("SQLITE_FULL"), "{text}");
    assert_eq!(sql.call("GET /v1/namespaces/new/config", "").0, 404);

    let plain = Program::start(SQL, &[]);
    assert!(rejection(&plain, "/default/restore", &now()).contains("--archive-url"));
}

#[test]
fn only_the_operator_may_restore() {
    let cluster = Archived::new(SQL, 1);
    fs::write(cluster.path("token"), "the-token-of-the-operator").expect("file should be writable");
    let sql = &cluster.serve(&["--token-file=token"])[0];
    for path in ["/default/restore", "/default/fork/new"] {
        assert!(rejection(sql, path, &now()).contains("AUTH_REJECTED"));
    }
}

#[test]
fn archive_failure_is_reported_and_does_not_block_writes() {
    let cluster = Archived::new(SQL, 1);
    cluster.bootstrap_without_archive();
    fs::write(cluster.path("archive"), "no directory").expect("file should be writable");
    let sql = &cluster.serve(&[])[0];
    create(sql, "ada");
    let wait_for = |part: &str, read: &dyn Fn() -> String| {
        eventually(|| {
            Some(read())
                .filter(|text| text.contains(part))
                .ok_or_else(read)
        })
    };
    wait_for("nothing has been archived since", &|| sql.log());
    wait_for(r#""behind_since":"2"#, &|| manage(sql, "GET", "", ""));
    let metric = "\nlittle_raft_archive_lagging_since_timestamp_seconds ";
    let metrics = wait_for(metric, &|| sql.call("GET /metrics", "").1);
    assert!(!metrics.contains(&format!("{metric}0")));

    fs::remove_file(cluster.path("archive")).expect("file should exist");
    wait_for(r#""behind_since":null"#, &|| manage(sql, "GET", "", ""));
}

#[test]
fn wiped_cluster_logs_a_working_restore_command() {
    let cluster = Archived::new(SQL, 3);
    let sql = cluster.start(&[]);
    create(&sql[0], "ada");
    let sql = cluster.lose_all_disks(sql);
    run(&sql[1], "ada", "INSERT INTO t VALUES ('new')");
    for replica in &sql {
        assert_eq!(rows(replica, "ada"), "old,new");
    }
}
