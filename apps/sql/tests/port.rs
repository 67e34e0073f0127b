//! The program's port for clients.

#[path = "../../group/tests/common/program.rs"]
mod program;

use program::Program;

const SQL: &str = env!("CARGO_BIN_EXE_sql");

#[test]
fn foreign_web_pages_are_refused() {
    let sql = Program::start(SQL, &["--allow-host=db.test"]);
    for call in ["POST /v2/pipeline", "PUT /file", "GET /file"] {
        let foreign = ["Host: localhost", "Origin: https://evil.test"];
        assert_eq!(sql.status(call, &foreign), Some(403), "{call}");
        assert_eq!(sql.status(call, &["Host: evil.test"]), Some(403), "{call}");
    }
    assert_eq!(sql.status("GET /v2", &["Host: db.test"]), Some(200));
}

#[test]
fn the_head_of_a_request_has_a_bound() {
    let sql = Program::start(SQL, &[]);
    let status = |bytes| sql.status("GET /v2", &[&format!("Cookie: {}", "x".repeat(bytes))]);
    assert_eq!(status(30_000), Some(200));
    assert!(matches!(status(350_000), Some(431) | None));
}
