//! Parses syslog messages (RFC 3164 and RFC 5424).

use syslog_loose::{Variant, parse_message};

use crate::line::{Batch, Labels, Record, Time, name};
use crate::rejection::{FUTURE_MAX, LINE_BYTES_MAX};

/// The ID of the structured data element that holds a message's UUID.
const ELEMENT: &str = "little-raft";
/// The maximum length of a host or app name in bytes, as in RFC 5424.
const NAME_BYTES_MAX: usize = 255;

/// Converts a message to a batch of one line. A missing, future or expired timestamp is replaced
/// by `now`, because RELP cannot reject a line, and queries do not return expired lines.
pub fn batch(message: &[u8], now: Time, age_max: Time) -> Batch {
    let text = String::from_utf8_lossy(message);
    let message = parse_message(text.trim_end(), Variant::Either);
    let labels = [
        ("job", Some("syslog")),
        ("host", message.hostname),
        ("app", message.appname),
        ("level", message.severity.map(|severity| severity.as_str())),
    ];
    let labels = labels
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), cut(value?, NAME_BYTES_MAX))));
    let time = message
        .timestamp
        .and_then(|time| time.timestamp_nanos_opt());
    let time = time.map(|time| time.max(0) as Time);
    let valid = now.saturating_sub(age_max)..=now + FUTURE_MAX;
    let time = time.filter(|time| valid.contains(time)).unwrap_or(now);
    let elements = message
        .structured_data
        .iter()
        .filter(|element| element.id == ELEMENT);
    let has_uuid = elements
        .flat_map(|element| element.params())
        .any(|(key, uuid)| *key == "uuid" && !uuid.trim().is_empty());
    // The key covers the whole message, because a misconfigured sender may repeat a UUID.
    let name = has_uuid.then(|| name(text.as_bytes()));
    let text = cut(message.msg.trim_start(), LINE_BYTES_MAX);
    let line = Record {
        time,
        text,
        metadata: Labels::default(),
    };
    Batch {
        name,
        // Syslog timestamps may have a resolution of one second, and each message is a separate
        // batch, so identical lines are not necessarily duplicates. Only the UUID identifies a
        // duplicate.
        drops_repeated: false,
        streams: vec![(labels.collect(), vec![line])],
    }
}

fn cut(text: &str, max_bytes: usize) -> String {
    text[..text.floor_char_boundary(max_bytes)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_syslog_formats_are_parsed() {
        let new = br#"<13>1 2026-12-21T04:00:00.5+00:00 one mail - - [little-raft uuid="7"] sent"#;
        let old = b"<11>Dec 21 04:00:00 one mail[12]: lost";
        for (message, level, text, has_name) in [
            (&new[..], "notice", "sent", true),
            (old, "err", "lost", false),
        ] {
            let batch = batch(message, 0, 0);
            assert_eq!(batch.name.is_some(), has_name);
            let [(labels, lines)] = &batch.streams[..] else {
                panic!("expected one stream: {batch:?}");
            };
            let expected = format!(r#"{{app="mail", host="one", job="syslog", level="{level}"}}"#);
            assert_eq!((labels.to_string(), &lines[0].text[..]), (expected, text));
        }
    }

    #[test]
    fn long_name_is_truncated() {
        let message = format!("<13>1 - {} mail - - - sent", "x".repeat(100_000));
        let batch = batch(message.as_bytes(), 0, 0);
        let host = batch.streams[0].0.get("host");
        assert_eq!(host.map(str::len), Some(NAME_BYTES_MAX));
    }

    #[test]
    fn future_or_expired_timestamp_is_replaced() {
        let message = b"<13>1 2026-12-21T04:00:00+00:00 one mail - - - sent";
        let sent = 1_797_825_600_000_000_000;
        for (now, expected) in [
            (sent + 5, sent),
            (sent + 6, sent + 6),
            (sent - FUTURE_MAX, sent),
            (sent / 2, sent / 2),
        ] {
            let batch = batch(message, now, 5);
            assert_eq!(batch.streams[0].1[0].time, expected);
        }
    }
}
