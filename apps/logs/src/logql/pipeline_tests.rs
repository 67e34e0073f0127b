//! Tests of parsers, filters, templates and level detection.

use super::entry::ERROR_DETAILS;
use super::tests::labels;
use super::*;
use crate::line::Record;

fn line(stream: &[(&str, &str)], metadata: &[(&str, &str)], text: &str) -> Line {
    let record = Record {
        time: 0,
        text: text.to_owned(),
        metadata: labels(metadata),
    };
    Line {
        number: 1,
        labels: labels(stream).into(),
        record: record.into(),
    }
}

/// Returns the extracted labels and the text, or `None` if the line is discarded.
fn run(stages: &str, text: &str) -> Option<(String, String)> {
    let line = line(&[("app", "shop")], &[("user", "ann")], text);
    let query = Query::parse(&format!("{{}} {stages}")).expect(stages);
    let entry = query.process(&line);
    assert_eq!(query.matches(&line), entry.is_some(), "{stages}");
    let Entry {
        mut parsed, text, ..
    } = entry?;
    parsed.remove(ERROR_DETAILS);
    let pairs: Vec<_> = parsed
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    Some((pairs.join(" "), text.into_owned()))
}

#[track_caller]
fn extracts(stages: &str, text: &str, expected: &str) {
    assert_eq!(run(stages, text).unwrap().0, expected);
}

#[test]
fn json_flattens_objects_and_selects_paths() {
    let text = r#"{"a":1.50,"b":{"c-d":true,"e":null},"f":[1,{"g":2}],"9":"\u00e9"}"#;
    extracts("| json", text, "_9=é a=1.50 b_c_d=true");
    extracts("| json x=`f[1].g`, a, y=`a.b`", text, "a=1.50 x=2 y=");
    extracts(r#"| json x=`b["c-d"]`, f"#, text, r#"f=[1,{"g":2}] x=true"#);
}

#[test]
fn logfmt_skips_invalid_and_empty_fields() {
    let text = r#"a=1 b c= d="x \"y\"" e=f=g =h i"j k="\q z=1" l.m=2 n="open z=2"#;
    extracts("| logfmt", text, r#"a=1 d=x "y" l_m=2"#);
    extracts("| logfmt x=`a`, y", text, "x=1 y=");
    extracts("| logfmt --keep-empty", "a b=", "a= b=");
}

#[test]
fn pattern_captures_text_between_literals() {
    extracts("| pattern `<x> <_> <y>`", "a b c d", "x=a y=c d");
    extracts("| pattern `<<x>>`", "<a> b", "x=a");
    extracts("| pattern `<x>,<y>`", "a b", "x=a b");
    extracts("| pattern `b <x>`", "a b c", "");
}

#[test]
fn extracted_labels_do_not_replace_other_labels() {
    let expected = "app_extracted=1 detected_level_extracted=3 user_extracted=2";
    extracts("| logfmt", "app=1 user=2 detected_level=3", expected);
    extracts("| logfmt | pattern `<a>`", "a=1", "a=1");
}

#[test]
fn failed_stage_keeps_the_line_with_an_error_label() {
    for text in ["", "text", "7", "[1]"] {
        extracts("| json | app > 1", text, "__error__=JSONParserErr");
        extracts("| json | drop __error__", text, "");
        assert_eq!(run("| json | __error__=``", text), None);
    }
    extracts("| json", r#"{"a":1,"b":"#, "__error__=JSONParserErr a=1");
    extracts("| logfmt --strict", "= a=1", "__error__=LogfmtParserErr");
    extracts("| logfmt | a > 1s", "a=1", "__error__=LabelFilterErr a=1");
}

#[test]
fn filters_compare_numbers_durations_and_text() {
    for (filter, passes) in [
        ("| n > 9 and n <= 1e1 and n = 10.0 and n != -1", true),
        ("| n < 10", false),
        ("| missing != 1", false),
        ("| d == 61100ms | __error__=``", true),
        ("| d >= 1.5m", false),
        ("| n = 10 or n = 1 and n = 2", true),
        ("| (n = 10 or n = 1) and n = 2", false),
        ("| n = 1 and n = 2 or n = 10", true),
        ("| n = 1, n = 2 or n = 10", false),
        ("| n = 10 d < 1s", false),
        ("| m =~ `a.*`", true),
        ("|= `x` or `n=`", true),
        ("!= `x` or `n=`", false),
        ("|~ `(?i)x` or `N=`", false),
        ("!~ `x` or `n.1`", false),
        ("# |= `x`\n |= `#` # comment", true),
        ("# comment\n |= `x`", false),
    ] {
        let output = run(&format!("| logfmt {filter}"), r#"n=10 d=1m1.1s m="a\n#""#);
        assert_eq!(output.is_some(), passes, "{filter}");
    }
}

#[test]
fn line_format_replaces_the_text_for_later_stages() {
    let stages = "| logfmt | line_format `{{.app}}/{{ .a }}{{.no}} ( {{- __line__ -}} )` |= `shop`";
    assert_eq!(run(stages, "a=1").unwrap().1, "shop/1 (a=1)");
}

#[test]
fn output_per_line_is_limited() {
    let long = "x".repeat(100_000);
    let wide = format!(r#"{{"{long}":{{{}"b":1}}}}"#, r#""a":1,"#.repeat(20));
    let deep = format!("{}1{}", r#"{"a":"#.repeat(100), "}".repeat(100));
    for text in [wide, deep] {
        assert!(run("| json | __error__=`JSONParserErr`", &text).is_some());
    }
    let stages = format!("| line_format `{}`", "{{__line__}}".repeat(20));
    extracts(&stages, &long, "__error__=TemplateFormatErr");
}

#[test]
fn level_comes_from_labels_fields_or_keywords() {
    for (line, level) in [
        (line(&[("level", "err")], &[("lvl", "info")], ""), "error"),
        (line(&[("level", "notice")], &[], "error"), "notice"),
        (line(&[("level", "a")], &[(DETECTED_LEVEL, "b")], ""), "b"),
        (line(&[], &[("severity_text", "WARN")], "info"), "warn"),
        (line(&[], &[("severity_number", "20")], "info"), "error"),
        (line(&[], &[], r#"{"m":"error","Level":"INFO"}"#), "info"),
        (line(&[], &[], "msg=error lvl=dbg"), "debug"),
        (line(&[], &[], "[WARNING] an error"), "warn"),
        (line(&[], &[], "0 errors in trace 7"), "unknown"),
    ] {
        assert_eq!(Entry::new(&line).get(DETECTED_LEVEL), Some(level));
    }
}
