//! Converts values from and to JSON without changing them.
//!
//! By default, `serde_json` parses floats inexactly, rounds large integers, and writes infinity as
//! `null`.

use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::sql::{Statement, Value};

/// JSON has no infinity, so this is spelled as in SQLite's own JSON.
const INFINITY: &str = "9e999";

#[derive(Deserialize)]
#[serde(try_from = "Vec<Statement<Box<RawValue>>>")]
pub struct Request(pub Vec<Statement>);

impl TryFrom<Vec<Statement<Box<RawValue>>>> for Request {
    type Error = String;

    fn try_from(statements: Vec<Statement<Box<RawValue>>>) -> Result<Self, String> {
        let statements = statements.into_iter().map(|Statement { sql, params }| {
            let params = params.iter().map(|json| parse(json.get())).collect::<Result<_, _>>();
            params.map(|params| Statement { sql, params })
        });
        statements.collect::<Result<_, _>>().map(Self)
    }
}

fn parse(json: &str) -> Result<Value, String> {
    let number = match json.parse::<f64>() {
        Err(_) => return serde_json::from_str(json).map_err(|error| error.to_string()),
        Ok(_) if !json.contains(['.', 'e', 'E']) => json.parse().ok().map(Value::Integer),
        Ok(real) if real.is_finite() || json.trim_prefix('-') == INFINITY => {
            Some(Value::Real(real))
        }
        Ok(_) => None,
    };
    number.ok_or_else(|| format!("the number {json} is out of range"))
}

pub fn serialize_rows<S: Serializer>(rows: &[Vec<Value>], out: S) -> Result<S::Ok, S::Error> {
    out.collect_seq(rows.iter().map(|row| row.iter().map(Exact).collect::<Vec<_>>()))
}

struct Exact<'a>(&'a Value);

impl Serialize for Exact<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Real(real) if real.is_infinite() => {
                let sign = if real.is_sign_negative() { "-" } else { "" };
                let json = RawValue::from_string(format!("{sign}{INFINITY}"));
                json.expect("number should be valid JSON").serialize(out)
            }
            value => value.serialize(out),
        }
    }
}
