//! Tests of query parsing and formatting.

use super::*;
use crate::line::Record;

pub fn labels(labels: &[(&str, &str)]) -> Labels {
    let labels = labels.iter();
    labels
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect()
}

#[test]
fn queries_select_lines() {
    let record = Record {
        time: 0,
        text: r#"can't send "hello", retry 17"#.to_owned(),
        metadata: labels(&[("trace_id", "7"), ("user", "ann")]),
    };
    let line = Line {
        number: 1,
        labels: labels(&[("app", "mail"), ("host", "one")]).into(),
        record: record.into(),
    };
    for (query, is_selected) in [
        (r#"{app="mail"}"#, true),
        (r#"{ app = "mail" , host != "two" }"#, true),
        (r#"{app=~"ma"}"#, false),
        (r#"{app=~"ma.*", missing=""}"#, true),
        (r#"{app!~"mail|web"}"#, false),
        (r#"{app="mail"} |= "send" != "received""#, true),
        (r#"{app="mail"} |= "\"hello\"""#, true),
        ("{app=\"mail\"} |~ `retry \\d+$`", true),
        ("{app=\"mail\"} !~ `retry \\d+`", false),
        ("{}", true),
        // The stream selector does not match metadata.
        (r#"{trace_id="7"}"#, false),
        (r#"{app="mail"} | trace_id="7""#, true),
        (r#"{app="mail"} | trace_id!="7""#, false),
        (
            r#"{app="mail"} | trace_id=~"[0-9]" |= "send" | user="ann""#,
            true,
        ),
        (r#"{app="mail"} | trace_id="7", user="bob""#, false),
        (
            r#"{} | user="bob" and app="mail" or app="mail" and missing="""#,
            true,
        ),
        (
            r#"{} | app="mail" | drop __error__, __error_details__"#,
            true,
        ),
    ] {
        let parsed = Query::parse(query).expect(query);
        assert_eq!(
            parsed.selects(&line.labels) && parsed.matches(&line),
            is_selected,
            "{query}"
        );
    }
}

#[test]
fn invalid_queries_have_descriptive_errors() {
    for (query, reason) in [
        ("", "expected { or a function"),
        ("{app}", "expected =, !=, =~ or !~"),
        ("{app=mail}", "a quoted string"),
        (r#"{app="mail""#, "a comma or }"),
        (r#"{app=~"("}"#, "regex parse error"),
        ("{} | unpack", r#""| unpack" is not supported"#),
        ("{} | size >= 4KB", "a number or a duration"),
        ("{} | pattern `<_>`", "a named capture"),
        ("{} | pattern `<a><b>`", "text between"),
        ("{} | pattern `<a> <a>`", "must not repeat"),
        ("{} | line_format `{{.a | upper}}`", "not supported"),
        ("{} | line_format `{{.a`", "must end with"),
        ("{} | unwrap a", "requires a metric query"),
        ("sum_over_time({}[1m])", "requires unwrap"),
        ("sum_over_time({} | unwrap a | json [1m])", "may follow"),
        ("quantile_over_time(2, {} | unwrap a [1m])", "0 and 1"),
        (r#"{app="mail"} | drop app"#, r#""app" is not supported"#),
        (r#"{app="mail"} | app="a" or"#, "a label name"),
        (r#"rate({app="mail"})"#, "a range such as [5m]"),
        (r#"rate({app="mail"}[soon])"#, "a range such as [5m]"),
        (r#"rate({app="mail"}[0s])"#, "a range such as [5m]"),
        ("rate({}[5M])", "a range such as [5m]"),
        (r#"sum by (app (rate({app="mail"}[5m])))"#, "a comma or )"),
        ("rate({}[5m]) ^ 2", r#""^ 2" is not supported"#),
        ("rate({}[5m]) or 0", "use vector"),
        ("topk(0, rate({}[5m]))", "a positive integer"),
        (&"(".repeat(100_000), "nested expressions"),
        (&format!("{{}} | {}", "(".repeat(100_000)), "nested"),
        (&format!("{{}} | {}", "a=1,".repeat(10_000)), "nested"),
        (&format!("{{}} {}", "| json".repeat(17)), "too many parsers"),
        (&format!("{{}} | json {}", "a,".repeat(65)), "parameters"),
        (&format!("{{}} | json a=`{}`", "[0]".repeat(33)), "keys"),
        (&"vector(1)+".repeat(100), "too many operators"),
        (
            &format!("{}rate({{}}[5m]){}", "sum(".repeat(17), ")".repeat(17)),
            "aggregations (limit: 16)",
        ),
    ] {
        let error = Expr::parse(query).expect_err(query).to_string();
        assert!(error.contains(reason), "{query}: {error}");
    }
}

#[test]
fn durations_are_exact_and_saturate() {
    assert_eq!(duration("1m30s1ms"), Some(90_001_000_000));
    assert_eq!(duration("1y"), duration("365d"));
    let too_long = format!("{}s1000ms", u64::MAX);
    assert_eq!(duration(&too_long), Some(crate::line::TIME_MAX));
}

#[test]
fn formatting_changes_only_whitespace_and_comments() {
    for (query, expected) in [
        (
            "# first\n{ a = \"\\\"  #\" ,b != `é` }|=`x`or`y` # last",
            r#"{a="\"  #", b!=`é`} |= `x` or `y`"#,
        ),
        (
            "{}|logfmt\n--keep-empty|a>-1e-3 b<=1.5s",
            "{} | logfmt --keep-empty | a > -1e-3 b <= 1.5s",
        ),
        (
            "topk(5,sum by(a)( rate({} [5m]offset 1m) ))/2",
            "topk(5, sum by (a) (rate({}[5m] offset 1m))) / 2",
        ),
    ] {
        assert_eq!(format(query).as_deref(), Ok(expected));
        assert_eq!(format(expected).as_deref(), Ok(expected));
        // An incomplete query must not cause a panic.
        for (end, _) in query.char_indices() {
            let _ = format(&query[..end]);
        }
    }
}
