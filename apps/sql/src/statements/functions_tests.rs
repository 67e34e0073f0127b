//! Tests of the SQL functions that a default SQLite build lacks.

use crate::fixtures::{TestDatabase, code, query};
use crate::statements::hrana::Statements;

#[test]
fn math_functions_and_regexp_are_available() {
    let database = TestDatabase::new();
    for condition in [
        "sqrt(4) + floor(1.5) + pow(2, 3) = 11",
        "'abc' REGEXP 'b' AND 'abc' NOT REGEXP 'B'",
        r"'é' REGEXP '^.$' AND 'é' NOT REGEXP '\w' AND char(10) REGEXP '.'",
        r"12 REGEXP 1 AND 1.0 REGEXP '^1\.0$' AND x'ff61' REGEXP 'a'",
        r"'name' REGEXP '^\w{1,255}$'",
        "coalesce(NULL REGEXP 'a', 'a' REGEXP NULL) IS NULL",
    ] {
        let result = query(&mut database.session(), &format!("SELECT {condition}"));
        assert_eq!(result, Ok(vec![1]), "{condition}");
    }
}

#[test]
fn invalid_and_oversized_patterns_are_rejected() {
    let database = TestDatabase::new();
    for pattern in ["(", "(a{200}){200}", &"a".repeat(5_001), &"(a)".repeat(101)] {
        let result = query(
            &mut database.session(),
            &format!("SELECT 'a' REGEXP '{pattern}'"),
        );
        assert!(result.unwrap_err().message.contains("REGEXP pattern"));
    }
}

#[test]
fn series_has_the_documented_values() {
    let database = TestDatabase::new();
    for (rest, values) in [
        ("(1, 6, 2)", &[1, 3, 5][..]),
        ("(1, 6, 2) ORDER BY value DESC", &[5, 3, 1]),
        ("(5, 1, -2)", &[5, 3, 1]),
        ("(1, 6, -2)", &[]),
        ("(1, NULL)", &[]),
        ("(1.0, '3', 0)", &[1, 2, 3]),
        ("(7) LIMIT 2", &[7, 8]),
        ("(1, 9) WHERE value = 2 OR value > 8", &[2, 9]),
        (" WHERE step = 2 AND start = 1 LIMIT 2", &[1, 3]),
        ("(1, n), (SELECT 1 AS n UNION SELECT 2)", &[1, 1, 2]),
        ("(9223372036854775807, 9223372036854775807)", &[i64::MAX]),
        ("(0, -1e30, -1e30)", &[0, i64::MIN]),
    ] {
        let sql = format!("SELECT value FROM generate_series{rest}");
        assert_eq!(
            query(&mut database.session(), &sql).as_deref(),
            Ok(values),
            "{sql}"
        );
    }
    for rest in ["", "('a')"] {
        let sql = format!("SELECT value FROM generate_series{rest} LIMIT 1");
        assert_eq!(code(&mut database.session(), &sql), Some("SQLITE_UNKNOWN"));
    }
}

#[test]
fn functions_work_in_an_imported_schema() {
    let database = TestDatabase::new();
    let mut client = database.session();
    let schema = "CREATE TABLE u (a CHECK (a REGEXP '^[0-9]$'), b INTEGER AS (sqrt(a)));
        CREATE INDEX i ON u (a REGEXP '4'); INSERT INTO u VALUES (4);
        CREATE VIEW v AS SELECT value FROM u, generate_series(b, a); VACUUM";
    assert_eq!(client.execute_all(schema), Ok(()));
    database.reimport();
    assert_eq!(query(&mut client, "SELECT * FROM v"), Ok(vec![2, 3, 4]));
    assert_eq!(
        code(&mut client, "INSERT INTO u VALUES (10)"),
        Some("SQLITE_CONSTRAINT")
    );
}
