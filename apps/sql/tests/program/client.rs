//! A minimal Hrana client.

use apps_testing::{Process, ensure};
use serde_json::{Value, json};

/// Runs a statement with additional header lines, and returns its rows.
pub fn execute(sql: &Process, headers: &str, statement: &str) -> Result<Vec<Value>, String> {
    let execute = json!({"type": "execute", "stmt": {"sql": statement}});
    let body = json!({"requests": [execute, {"type": "close"}]}).to_string();
    let length = body.len();
    let response = sql.exchange(&format!(
        "POST /v2/pipeline HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
    ));
    let (head, body) = response.split_once("\r\n\r\n").ok_or("no response")?;
    ensure(head.contains(" 200 "), response.clone())?;
    let body: Value = serde_json::from_str(body).unwrap();
    let rows = body["results"][0]["response"]["result"]["rows"].as_array();
    rows.cloned().ok_or(response)
}
