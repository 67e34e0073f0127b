//! Tests of multiple databases, each with its own name, limits and token.

use axum::extract::Request;
use serde_json::{Value, json};

use crate::fixtures::{TestDatabase, pipeline_body};
use crate::http::api::ApiOptions;

const OPERATOR: &str = "the-token-of-the-operator";
const ADA: &str = "the-token-of-ada-only";

impl TestDatabase {
    fn manage(&self, route: &str, body: Value) -> u16 {
        self.status(
            &format!("POST /v1/namespaces/{route}"),
            OPERATOR,
            body.to_string(),
        )
    }

    fn status(&self, route: &str, token: &str, body: String) -> u16 {
        self.with_header(route, ("authorization", &format!("Bearer {token}")), body)
            .0
    }

    fn with_header(&self, route: &str, (name, value): (&str, &str), body: String) -> (u16, Value) {
        let (method, path) = route
            .split_once(' ')
            .expect("request should have a method and a path");
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(name, value);
        let (status, body) =
            self.send_request(request.body(body.into()).expect("request should be valid"));
        (status, serde_json::from_slice(&body).unwrap_or_default())
    }

    fn names(&self) -> Vec<String> {
        let (_, list) = self.with_header("GET /v1/namespaces", ("accept", "*/*"), String::new());
        let all = list["namespaces"]
            .as_array()
            .expect("namespaces should be an array")
            .iter();
        all.map(|database| {
            database["name"]
                .as_str()
                .expect("name should be a string")
                .to_owned()
        })
        .collect()
    }
}

fn with_tokens() -> TestDatabase {
    let database = TestDatabase::with(ApiOptions {
        tokens: vec![OPERATOR.to_owned()],
        ..ApiOptions::default()
    });
    assert_eq!(database.manage("ada/create", json!({ "token": ADA })), 200);
    assert_eq!(database.manage("bob/create", json!({})), 200);
    database
}

#[test]
fn previous_token_works_until_it_is_revoked() {
    const NEW: &str = "the-new-token-of-ada";
    let database = with_tokens();
    let statuses = || {
        let query = || pipeline_body(&["SELECT 1"]);
        [ADA, NEW].map(|token| database.status("POST /dev/ada/v2/pipeline", token, query()))
    };
    assert_eq!(statuses(), [200, 401]);
    let both = json!({ "token": NEW, "previous_token": ADA });
    assert_eq!(database.manage("ada/config", both), 200);
    assert_eq!(statuses(), [200, 200]);
    assert_eq!(database.manage("ada/config", json!({ "token": NEW })), 200);
    assert_eq!(statuses(), [401, 200]);
}

#[test]
fn name_comes_from_path_header_or_host() {
    let domain = Some("db.test".to_owned());
    let database = TestDatabase::with(ApiOptions {
        domain,
        ..ApiOptions::default()
    });
    assert_eq!(database.manage("ada/create", json!({})), 200);
    database.pipeline_at("/dev/ada", &["CREATE TABLE of_ada (x)"]);
    let table = |path: &str, header| {
        let body = pipeline_body(&["SELECT name FROM sqlite_schema"]);
        let (_, response) = database.with_header(&format!("POST {path}/v2/pipeline"), header, body);
        let found = &response["results"][0]["response"]["result"]["rows"][0][0]["value"];
        found
            .as_str()
            .or(response["code"].as_str())
            .map(str::to_owned)
    };
    for (path, header, expected) in [
        ("/dev/ada", ("host", "bob.db.test"), "of_ada"),
        ("", ("x-namespace-bin", "YWRh"), "of_ada"),
        ("", ("x-namespace", "ada"), "of_ada"),
        ("", ("host", "Ada.db.test:8080"), "of_ada"),
        ("", ("host", "ada.other.test"), "t"),
        ("/dev/default", ("x-namespace", "ada"), "t"),
        ("/dev/bob", ("host", "localhost"), "NAMESPACE_NOT_FOUND"),
        ("", ("x-namespace", "../ada"), "REQUEST_INVALID"),
    ] {
        assert_eq!(
            table(path, header).as_deref(),
            Some(expected),
            "{path} {header:?}"
        );
    }
    assert_eq!(database.names(), ["ada", "default"]);
}

#[test]
fn databases_are_created_forked_and_deleted() {
    let database = TestDatabase::new();
    database.pipeline(&["INSERT INTO t VALUES (1)"]);
    for (route, body, status) in [
        ("default/fork/copy", json!({}), 200),
        ("default/fork/copy", json!({}), 400),
        ("nothing/fork/other", json!({}), 404),
        ("copy/create", json!({}), 400),
        ("a.b/create", json!({}), 400),
        ("other/create", json!({ "jwt_key": "x" }), 400),
        // Without an operator token, anyone could change a database's token.
        ("other/create", json!({ "token": ADA }), 400),
        ("other/config", json!({}), 404),
    ] {
        assert_eq!(database.manage(route, body), status, "{route}");
    }
    let results = database.pipeline_at(
        "/dev/copy",
        &["INSERT INTO t SELECT x + 1 FROM t RETURNING x"],
    );
    assert_eq!(results[0]["rows"][0][0]["value"], "2");
    assert_eq!(database.rows(), [1]);
    assert_eq!(database.names(), ["copy", "default"]);
    for status in [200, 404] {
        assert_eq!(database.send("DELETE", "/v1/namespaces/copy", ()).0, status);
    }
    assert_eq!(database.send("GET", "/dev/copy/file", ()).0, 404);
}

#[test]
fn token_grants_access_to_one_database() {
    let database = with_tokens();
    assert_eq!(database.manage("ada/fork/copy", json!({})), 200);
    let statuses = |route: &str| {
        [OPERATOR, ADA, ""].map(|token| database.status(route, token, pipeline_body(&[])))
    };
    for (route, expected) in [
        ("POST /dev/ada/v2/pipeline", [200, 200, 401]),
        ("GET /dev/ada/file", [200, 200, 401]),
        ("POST /dev/bob/v2/pipeline", [200, 401, 401]),
        ("POST /dev/copy/v2/pipeline", [200, 401, 401]),
        ("POST /dev/nobody/v2/pipeline", [404, 401, 401]),
        ("GET /file", [200, 401, 401]),
        ("GET /dev/ada/metrics", [200, 401, 401]),
        ("GET /dev/ada/v1/namespaces", [200, 401, 401]),
        ("GET /replica/1/databases", [404, 401, 401]),
        ("GET /health", [200, 200, 200]),
        ("GET /v2", [200, 200, 200]),
    ] {
        assert_eq!(statuses(route), expected, "{route}");
    }
    assert_eq!(database.manage("ada/config", json!({ "token": null })), 200);
    assert_eq!(statuses("POST /dev/ada/v2/pipeline"), [200, 401, 401]);
}

#[test]
fn stream_cannot_be_resumed_from_another_database() {
    let database = with_tokens();
    let send = |name, token, body| {
        let route = format!("POST /dev/{name}/v2/pipeline");
        let token = format!("Bearer {token}");
        database
            .with_header(&route, ("authorization", &token), body)
            .1
    };
    let baton = &send("bob", OPERATOR, pipeline_body(&["BEGIN"]))["baton"];
    let response = send(
        "ada",
        ADA,
        json!({ "baton": baton, "requests": [] }).to_string(),
    );
    assert_eq!(response["code"], "STREAM_EXPIRED");
}

#[test]
fn size_limit_is_enforced() {
    let database = TestDatabase::new();
    assert_eq!(
        database.manage("small/create", json!({ "max_db_size": "16 KiB" })),
        200
    );
    let code = |statements: &[&str]| {
        let results = database.pipeline_at("/dev/small", statements);
        results
            .iter()
            .find_map(|result| result["code"].as_str().map(str::to_owned))
    };
    let large = "INSERT INTO t VALUES (zeroblob(9000))";
    let full = Some("SQLITE_FULL");
    assert_eq!(code(&["CREATE TABLE t (x)", large]), None);
    assert_eq!(code(&[large]).as_deref(), full);
    assert_eq!(code(&["BEGIN", large]).as_deref(), full);
    assert_eq!(code(&["UPDATE t SET x = 1 WHERE 0"]), None);

    database.pipeline(&[large, large]);
    let (_, backup) = database.send("GET", "/file", ());
    assert_eq!(
        database.send("PUT", "/dev/small/file", backup.clone()).0,
        400
    );
    assert_eq!(
        database.manage("small/config", json!({ "max_db_size": null })),
        200
    );
    assert_eq!(database.send("PUT", "/dev/small/file", backup).0, 204);
    assert_eq!(code(&[large]), None);
}

#[test]
fn metrics_and_config_report_each_database() {
    let database = TestDatabase::new();
    database.pipeline(&["SELECT 1", "SELECT 2", "SELECT 3"]);
    let metrics = String::from_utf8(database.send("GET", "/metrics", ()).1.into())
        .expect("metrics should be UTF-8");
    for line in [
        "bytes{database=\"default\"} 8192\n",
        "statements_total{database=\"default\"} 3\n",
        "slowest_statement_seconds{database=\"default\"} ",
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }
    let route = "GET /v1/namespaces/default/config";
    let (_, described) = database.with_header(route, ("accept", "*/*"), String::new());
    assert_eq!(described["statements"], 3);
}
