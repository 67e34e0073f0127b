//! Tests that arguments are bound to the right parameters, and are stored and returned unchanged.

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rusqlite::types::Value;
use serde_json::json;

use crate::fixtures::{TestDatabase, pipeline_body};

const ENDPOINTS: [&str; 3] = ["/v2/pipeline", "/v3/pipeline", "/v3/cursor"];

fn edge_cases() -> Vec<Value> {
    let integers = [0, -1, (1 << 53) + 1, i64::MIN, i64::MAX];
    let reals = [0.0, -0.0, 1.0, 1e23, 5e-324, f64::MIN, f64::MAX];
    let texts = ["", "\0a\0", "007", "\"\\/\n", "\u{feff}\u{10ffff}"];
    let mut values = vec![Value::Null, Value::Blob(Vec::new())];
    values.extend(integers.map(Value::Integer));
    values.extend(reals.map(Value::Real));
    values.extend(texts.map(|text| Value::Text(text.to_owned())));
    values
}

fn random_value(rng: &mut StdRng) -> Value {
    let length = rng.random_range(0..40);
    match rng.random_range(0..5) {
        0 => Value::Integer(rng.random()),
        1 => Value::Real(rng.random_range(-90.0..90.0)),
        2 => match f64::from_bits(rng.random()) {
            real if real.is_finite() => Value::Real(real),
            _ => Value::Null,
        },
        3 => Value::Text((0..length).map(|_| rng.random::<char>()).collect()),
        _ => Value::Blob((0..length).map(|_| rng.random()).collect()),
    }
}

/// Encodes a value as JSON. Floats are printed with enough digits to round-trip, so values with
/// equal encodings have identical bits.
fn encode(value: &Value) -> String {
    match value {
        Value::Null => r#"{"type":"null"}"#.to_owned(),
        Value::Integer(integer) => format!(r#"{{"type":"integer","value":"{integer}"}}"#),
        Value::Real(real) => format!(r#"{{"type":"float","value":{}}}"#, json!(real)),
        Value::Text(text) => format!(r#"{{"type":"text","value":{}}}"#, json!(text)),
        Value::Blob(blob) => {
            let base64 = BASE64_STANDARD_NO_PAD.encode(blob);
            format!(r#"{{"type":"blob","base64":"{base64}"}}"#)
        }
    }
}

/// Returns the response as text, so that the test does not depend on a JSON parser.
fn execute(database: &TestDatabase, endpoint: &str, statement: &str) -> String {
    let body = if endpoint.ends_with("cursor") {
        format!(r#"{{"batch":{{"steps":[{{"stmt":{statement}}}]}}}}"#)
    } else {
        format!(r#"{{"requests":[{{"type":"execute","stmt":{statement}}}]}}"#)
    };
    let (status, response) = database.send("POST", endpoint, body);
    let response = String::from_utf8(response.into()).unwrap();
    assert!(status == 200 && !response.contains("error"), "{response}");
    response
}

fn insert_statement(values: &[Value], is_named: bool) -> String {
    let mut rows = Vec::new();
    let mut args = Vec::new();
    for (index, value) in values.iter().map(encode).enumerate() {
        if is_named {
            rows.push(format!("(:p{index})"));
            args.push(format!(r#"{{"name":"p{index}","value":{value}}}"#));
        } else {
            rows.push("(?)".to_owned());
            args.push(value);
        }
    }
    let field = if is_named { "named_args" } else { "args" };
    let rows = rows.join(",");
    let args = args.join(",");
    format!(r#"{{"sql":"INSERT INTO t VALUES {rows}","{field}":[{args}]}}"#)
}

fn stored_values(database: &TestDatabase) -> Vec<Value> {
    let client = database.client();
    let connection = client.connection.lock();
    let mut select = connection.prepare("SELECT x FROM t").unwrap();
    let rows = select.query_map([], |row| row.get(0)).unwrap();
    rows.map(Result::unwrap).collect()
}

#[test]
fn values_round_trip_through_every_endpoint() {
    let database = TestDatabase::new();
    let mut rng = StdRng::seed_from_u64(1);
    for (endpoint, is_named) in ENDPOINTS
        .iter()
        .flat_map(|endpoint| [(endpoint, false), (endpoint, true)])
    {
        let mut sent = edge_cases();
        sent.extend((0..500).map(|_| random_value(&mut rng)));
        execute(&database, endpoint, r#"{"sql":"DELETE FROM t"}"#);
        execute(&database, endpoint, &insert_statement(&sent, is_named));

        let stored = stored_values(&database);
        assert_eq!(stored.len(), sent.len());
        let response = execute(&database, endpoint, r#"{"sql":"SELECT x FROM t"}"#);
        let mut rest = response.as_str();
        for (sent, stored) in sent.iter().map(encode).zip(&stored) {
            assert_eq!(encode(stored), sent, "{endpoint}");
            rest = rest.split_once(&format!("[{sent}]")).expect(&sent).1;
        }
    }
}

#[test]
fn infinite_reals_are_returned_as_numbers() {
    let database = TestDatabase::new();
    let decoy = r#"{"type":"float","value":null}"#;
    let sql = format!("SELECT '{decoy}', -1e999, NULL, 1e999");
    let expected = [
        &encode(&Value::Text(decoy.to_owned())),
        r#"{"type":"float","value":-1e999}"#,
        r#"{"type":"null"}"#,
        r#"{"type":"float","value":1e999}"#,
    ];
    for endpoint in ENDPOINTS {
        let response = execute(&database, endpoint, &json!({ "sql": sql }).to_string());
        assert!(response.contains(&expected.join(",")), "{response}");
    }
    let batch = json!({ "steps": [{ "stmt": { "sql": sql } }] });
    let body = json!({ "requests": [{ "type": "batch", "batch": batch }] });
    for body in [body.to_string(), pipeline_body(&["SELECT 1.5", &sql])] {
        let (_, response) = database.send("POST", "/v2/pipeline", body);
        assert!(String::from_utf8_lossy(&response).contains(&expected.join(",")));
    }
}

#[test]
fn blobs_may_contain_json_escapes() {
    let database = TestDatabase::new();
    let blob = r#"{"type":"blob","base64":"\/\u002B\u002f\u0041AA\u003d\u003D"}"#;
    let text = r#"{"type":"text","value":"\\/\\u002B\u0022\u005c"}"#;
    let statement = format!(r#"{{"sql":"SELECT hex(?), ?","args":[{blob},{text}]}}"#);
    for endpoint in ENDPOINTS {
        let response = execute(&database, endpoint, &statement);
        for expected in [r#""FFEFC000""#, r#""\\/\\u002B\"\\""#] {
            assert!(response.contains(expected), "{response}");
        }
    }
}

/// Sends one request, and returns the values of its first row, or its error code.
fn outcome(database: &TestDatabase, request: serde_json::Value) -> String {
    let body = json!({ "requests": [request] }).to_string();
    let (_, response) = database.send("POST", "/v2/pipeline", body);
    let response: serde_json::Value = serde_json::from_slice(&response).unwrap();
    let result = &response["results"][0];
    let row = result["response"]["result"]["rows"][0].as_array();
    let values = row.into_iter().flatten().map(|value| &value["value"]);
    let texts = values.chain([&result["error"]["code"]]);
    let texts: Vec<_> = texts.filter_map(|text| text.as_str()).collect();
    texts.join(" ")
}

#[test]
fn arguments_are_bound_as_in_sqld() {
    const INVALID: &str = "ARGS_INVALID";
    let database = TestDatabase::new();
    let value = |number: usize| json!({"type": "integer", "value": number.to_string()});
    // The nth positional or named argument has the value n.
    for (parameters, positional, names, expected) in [
        ("$2, $1", 2, "", INVALID),
        (":b, @a", 2, "", INVALID),
        ("?2, ?1, ?", 3, "", "2 1 3"),
        ("?, ?", 1, "", INVALID),
        ("?", 2, "", INVALID),
        ("$2, $1", 0, "1 $2", "2 1"),
        (":a, @a", 0, "a @a", "1 2"),
        (":a", 0, "a a", "2"),
        (":a", 0, "@a", INVALID),
        (":a", 0, "a b", INVALID),
        ("?1", 0, "1", INVALID),
        ("?, :a", 1, "a", "ARGS_BOTH_POSITIONAL_AND_NAMED"),
    ] {
        let named = names.split_whitespace().zip(1..);
        let named = named.map(|(name, number)| json!({"name": name, "value": value(number)}));
        let statement = json!({
            "sql": format!("SELECT {parameters}"),
            "args": (1..=positional).map(value).collect::<Vec<_>>(),
            "named_args": named.collect::<Vec<_>>(),
        });
        let request = json!({"type": "execute", "stmt": statement});
        assert_eq!(outcome(&database, request), expected, "{statement}");
    }
}

#[test]
fn parameter_in_a_script_is_rejected() {
    let database = TestDatabase::new();
    let request = json!({"type": "sequence", "sql": "INSERT INTO t VALUES (?)"});
    assert_eq!(outcome(&database, request), "ARGS_INVALID");
    assert_eq!(stored_values(&database), []);
}

#[test]
fn sql_with_a_nul_byte_is_rejected() {
    let database = TestDatabase::new();
    database.pipeline(&["INSERT INTO t VALUES (1)"]);
    for sql in ["DELETE FROM t\0 WHERE 0", "DELETE FROM t -- \0\n WHERE 0"] {
        for request in [
            json!({"type": "execute", "stmt": {"sql": sql}}),
            json!({"type": "sequence", "sql": sql}),
            json!({"type": "describe", "sql": sql}),
        ] {
            assert_eq!(outcome(&database, request), "SQL_PARSE_ERROR");
        }
    }
    assert_eq!(database.rows(), [1]);
}
