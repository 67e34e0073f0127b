//! Tests point-in-time recovery of all databases and of a single one.

use std::fs;
use std::io::{Write, read_to_string};
use std::net::TcpStream;

use apps_testing::{Cluster, Process};
use littleraft_test_support::eventually;
use serde_json::{Value, json};

use crate::SQL;

/// Runs a statement and returns the first value of its result.
fn run(sql: &Process, name: &str, statement: &str) -> Value {
    let body =
        json!({"requests": [{"type": "execute", "stmt": {"sql": statement}}, {"type": "close"}]});
    let (_, text) = sql.request(&format!("POST /dev/{name}/v2/pipeline"), &body.to_string());
    let response: Value = serde_json::from_str(&text).expect(&text);
    assert_eq!(response["results"][0]["type"], "ok", "{text}");
    response["results"][0]["response"]["result"]["rows"][0][0]["value"].clone()
}

fn rows(sql: &Process, name: &str) -> Value {
    run(sql, name, "SELECT group_concat(x) FROM t")
}

fn manage(sql: &Process, method: &str, path: &str, body: &str) -> String {
    let (status, text) = sql.request(&format!("{method} /v1/namespaces{path}"), body);
    assert_eq!(status, 200, "{text}");
    text
}

/// Creates a database whose table has the row `old`.
fn create(sql: &Process, name: &str) {
    let limit = r#"{"statement_timeout_ms": 54321}"#;
    manage(sql, "POST", &format!("/{name}/create"), limit);
    run(sql, name, "CREATE TABLE t AS SELECT 'old' AS x");
}

/// Exports the database `name` at a point in time to a new file.
fn export(cluster: &Cluster, name: &str, at: &str, file: &str) -> Result<Vec<u8>, String> {
    cluster.run(&["export", "archive", name, file, "--at", at])?;
    Ok(fs::read(cluster.path(file)).expect("exported file should exist"))
}

fn import(sql: &Process, name: &str, file: &[u8]) {
    let length = file.len();
    let head = format!("PUT /dev/{name}/file HTTP/1.0\r\nContent-Length: {length}\r\n\r\n");
    let mut stream = TcpStream::connect(sql.address).unwrap();
    stream.write_all(&[head.as_bytes(), file].concat()).unwrap();
    let response = read_to_string(stream).unwrap();
    assert!(response.contains(" 204 "), "{response}");
}

#[test]
fn cluster_is_restored_to_before_a_mistake() {
    let cluster = Cluster::new(SQL, 3);
    let sql = cluster.start(&[]);
    create(&sql[0], "ada");
    let before = cluster.restore_point();
    run(&sql[1], "ada", "UPDATE t SET x = 'wrong'");
    let after = cluster.restore_point();
    drop(sql);

    cluster.restore(&before);
    let sql = cluster.start(&[]);
    run(&sql[2], "ada", "INSERT INTO t VALUES ('new')");
    create(&sql[0], "bob");
    assert_eq!(rows(&sql[1], "ada"), "old,new");
    let later = cluster.restore_point();
    // Points in time of both the parent timeline and the current one can be exported. Followers
    // forward the imports to the leader.
    for (file, at, expected) in [("parent", after, "wrong"), ("own", later, "old,new")] {
        let file = export(&cluster, "ada", &at, file).unwrap();
        for replica in &sql {
            run(replica, "ada", "DELETE FROM t");
            import(replica, "ada", &file);
            assert_eq!(rows(replica, "ada"), expected);
        }
    }
}

#[test]
fn export_and_import_restore_one_database() {
    let cluster = Cluster::new(SQL, 1);
    let sql = &cluster.start(&[])[0];
    for name in ["ada", "bob", "deleted"] {
        create(sql, name);
    }
    let before = cluster.restore_point();
    run(sql, "ada", "DROP TABLE t");
    run(sql, "bob", "INSERT INTO t VALUES ('new')");
    manage(sql, "DELETE", "/deleted", "");

    for (source, target) in [("ada", "ada"), ("ada", "copy"), ("deleted", "deleted")] {
        if target != "ada" {
            manage(sql, "POST", &format!("/{target}/create"), "");
        }
        let file = export(&cluster, source, &before, target).unwrap();
        import(sql, target, &file);
        assert_eq!(rows(sql, target), "old");
    }
    assert!(manage(sql, "GET", "/ada/config", "").contains("54321"));
    assert_eq!(rows(sql, "bob"), "old,new");

    for (name, file, reason) in [("ada", "ada", "exists"), ("copy", "new", "did not exist")] {
        let error = export(&cluster, name, &before, file).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    // A client of sqld must not receive the current state instead of an earlier one.
    let past = json!({ "timestamp": before }).to_string();
    let (_, text) = sql.request("POST /v1/namespaces/ada/fork/earlier", &past);
    assert!(text.contains("unknown field `timestamp`"), "{text}");
}

#[test]
fn archive_failure_is_reported_and_does_not_block_writes() {
    let mut cluster = Cluster::new(SQL, 1);
    // The archive counts as up to date only while a round of the archiver takes less than five
    // times this value, so a shorter one would never be met on a busy host.
    cluster.max_lag = "1s";
    cluster.bootstrap_without_archive();
    fs::write(cluster.path("archive"), "no directory").expect("file should be writable");
    let sql = &cluster.serve(&[])[0];
    create(sql, "ada");
    let await_text = |part: &str, read: &dyn Fn() -> String| {
        eventually(|| {
            let text = read();
            if text.contains(part) {
                Ok(text)
            } else {
                Err(text)
            }
        })
    };
    await_text("nothing has been archived since", &|| sql.log());
    let metric = "\nlittle_raft_archive_lagging_since_timestamp_seconds ";
    let metrics = || sql.request("GET /metrics", "").1;
    assert!(!await_text(metric, &metrics).contains(&format!("{metric}0")));

    fs::remove_file(cluster.path("archive")).expect("file should exist");
    await_text(&format!("{metric}0"), &metrics);
}

#[test]
fn wiped_cluster_waits_for_a_restore() {
    let cluster = Cluster::new(SQL, 3);
    let sql = cluster.start(&[]);
    create(&sql[0], "ada");
    let sql = cluster.lose_all_disks(sql);
    run(&sql[1], "ada", "INSERT INTO t VALUES ('new')");
    for replica in &sql {
        assert_eq!(rows(replica, "ada"), "old,new");
    }
}
