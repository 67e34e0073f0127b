//! Parses syslog messages (RFC 3164 and RFC 5424).

use std::sync::LazyLock;

use regex::Regex;
use syslog_loose::{Message, Protocol, Variant, parse_message};

use crate::line::{Batch, Record, Time, idempotency_key};
use crate::rejection::{FUTURE_MAX, LINE_BYTES_MAX};

/// The start of the structured data element that holds a message's UUID.
const UUID_ELEMENT: &str = "[little-raft uuid=\"";
/// The maximum size of a header in bytes, which limits the size of the labels. A longer header is
/// stored as part of the text.
const HEADER_BYTES_MAX: usize = 1_024;

/// The times by which the timestamp of a message is validated.
#[derive(Clone, Copy, Debug, Default)]
pub struct Arrival {
    /// The host's date.
    pub date: Time,
    /// The cluster time.
    pub cluster_time: Time,
    /// The retention period.
    pub age_max: Time,
}

impl Arrival {
    /// Replaces a missing, future or expired timestamp, because RELP cannot reject a line, and
    /// queries do not return expired lines.
    fn timestamp(self, sent: Option<Time>) -> Time {
        match sent {
            // The host's date may be the wrong one, and a line with that date would expire early.
            Some(time) if time > self.date.saturating_add(FUTURE_MAX) => {
                time.min(self.cluster_time).max(self.date)
            }
            Some(time) if time.saturating_add(self.age_max) >= self.date => time,
            _ => self.date,
        }
    }
}

/// Converts a message to a batch of one line. The fields of the header become labels and metadata,
/// and everything after it, including structured data, becomes the text.
pub fn batch(message: &[u8], arrival: Arrival) -> Batch {
    let message = String::from_utf8_lossy(message);
    let message = message.strip_suffix('\n').unwrap_or(&message);
    let (header, text) = split(message).unwrap_or_else(|| (parse(""), message));
    let (uuid, text) = match header.protocol {
        Protocol::RFC5424(_) => split_uuid(text),
        Protocol::RFC3164 => ("", text),
    };
    let sent = header.timestamp.and_then(|time| time.timestamp_nanos_opt());
    let sent = sent.and_then(|time| Time::try_from(time).ok());
    let time = arrival.timestamp(sent);
    let replaced = header.timestamp.filter(|_| sent != Some(time));
    let labels = [
        ("job", Some("syslog".to_owned())),
        ("host", header.hostname),
        ("app", header.appname),
        ("level", header.severity.map(|level| level.as_str().into())),
    ];
    let metadata = [
        ("facility", header.facility.map(|name| name.as_str().into())),
        ("procid", header.procid.map(|id| id.to_string())),
        ("msgid", header.msgid),
        ("original_timestamp", replaced.map(|time| time.to_rfc3339())),
    ];
    let present = |(name, value): (&str, Option<String>)| Some((name.to_owned(), value?));
    let line = Record {
        time,
        text: text[..text.floor_char_boundary(LINE_BYTES_MAX)].to_owned(),
        metadata: metadata.into_iter().filter_map(present).collect(),
    };
    Batch {
        // The key covers the whole message, because a misconfigured sender may repeat a UUID.
        idempotency_key: (!uuid.trim().is_empty()).then(|| idempotency_key(message.as_bytes())),
        // Syslog timestamps may have a resolution of one second, and each message is a separate
        // batch, so identical lines are not necessarily duplicates. Only the UUID identifies a
        // duplicate.
        deduplicate: false,
        streams: vec![(labels.into_iter().filter_map(present).collect(), vec![line])],
    }
}

/// Splits a message into its header and the rest, unless it has no valid header. The parser gets
/// only the header, because it discards parts of a text that resemble structured data.
fn split(message: &str) -> Option<(Message<String>, &str)> {
    static HEADERS: LazyLock<[(Regex, &str); 2]> = LazyLock::new(|| {
        let time = "[A-Za-z]{3} +[0-9]+( [0-9]{4})? [0-9:]+|[0-9]{4}-[^ ]+";
        let host_and_tag = "( [^ ]+)?? [^ :]+:| [^ ]+";
        let regex = |fields: &str| {
            Regex::new(&format!("^(<[0-9]+>)?{fields}( |$)")).expect("regex should be valid")
        };
        // The parser of RFC 5424 requires structured data, for which `-` means none.
        [
            (regex("[0-9]+( +[^ ]+){5}"), " -"),
            (regex(&format!(" *({time})({host_and_tag})?")), ""),
        ]
    });
    HEADERS.iter().find_map(|(regex, suffix)| {
        let header = regex
            .find(message)
            .filter(|found| found.len() <= HEADER_BYTES_MAX)?;
        let fields = parse(&[header.as_str(), suffix].concat());
        fields
            .msg
            .is_empty()
            .then(|| (fields, &message[header.end()..]))
    })
}

fn parse(header: &str) -> Message<String> {
    parse_message(header, Variant::Either).into()
}

/// Splits what follows an RFC 5424 header into the UUID, which may be empty, and the text.
fn split_uuid(rest: &str) -> (&str, &str) {
    let element = rest.strip_prefix(UUID_ELEMENT);
    let parts = element.and_then(|element| element.split_once("\"]"));
    // An element with anything after the UUID is not ours, so it is part of the text.
    let (uuid, text) = match parts.filter(|(uuid, _)| !uuid.contains('"')) {
        Some(parts) => parts,
        None if rest == "-" || rest.starts_with("- ") => ("", &rest[1..]),
        None => return ("", rest),
    };
    // After the separator, rsyslog repeats the space that followed the tag of a local message.
    let unpadded = text.strip_prefix("  ").or(text.strip_prefix(' '));
    (uuid, unpadded.unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Labels;

    fn line(message: &str, arrival: Arrival) -> (Labels, Record) {
        let (labels, mut lines) = batch(message.as_bytes(), arrival).streams.remove(0);
        (labels, lines.remove(0))
    }

    fn text(message: &str) -> String {
        line(message, Arrival::default()).1.text
    }

    #[test]
    fn header_becomes_labels_and_metadata() {
        for (message, msgid) in [
            ("<19>1 - one mail 12 ID7 - lost", Some("ID7")),
            ("<19>Dec  1 04:00:00 one mail[12]: lost", None),
        ] {
            let (labels, line) = line(message, Arrival::default());
            let expected = r#"{app="mail", host="one", job="syslog", level="err"}"#;
            assert_eq!(labels.to_string(), expected);
            let metadata = ["facility", "procid", "msgid"].map(|name| line.metadata.get(name));
            assert_eq!(metadata, [Some("mail"), Some("12"), msgid]);
        }
    }

    #[test]
    fn text_is_unchanged() {
        for header in [
            "",
            "<13>Dec 21 04:00:00 one shop[7]: ",
            "<13>Dec 21 04:00:00 shop[7]: ",
            "<13>2026-12-21T04:00:00.5+00:00 one shop: ",
            "<13>1 - one shop 7 - -  ",
            r#"<13>1 - one shop - - [little-raft uuid="7"]  "#,
        ] {
            for expected in [
                "",
                "[ERROR] disk failed",
                "[main][WARN] pool is empty",
                r#"[audit user="ada"] deleted 9 rows"#,
                "- item",
                "-5 degrees",
                "error: none",
                "  indented\n\tand padded ",
            ] {
                assert_eq!(text(&format!("{header}{expected}\n")), expected, "{header}");
            }
        }
        assert_eq!(text("<13>Dec 21 04:00:00 one no tag"), "no tag");
    }

    #[test]
    fn structured_data_is_part_of_the_text() {
        for uuid in ["", r#"[little-raft uuid="7"]"#] {
            for expected in [r#"[a@1 b="\]" b="2"][c] sent"#, "[not valid] sent"] {
                assert_eq!(
                    text(&format!("<13>1 - one mail - - {uuid}{expected}")),
                    expected
                );
            }
        }
    }

    #[test]
    fn element_with_more_than_a_uuid_is_part_of_the_text() {
        for expected in [
            r#"[little-raft uuid="1" x="y"] sent"#,
            r#"[little-raft uuid="1" unclosed a["b"] sent"#,
        ] {
            assert_eq!(text(&format!("<13>1 - one mail - - {expected}")), expected);
        }
    }

    #[test]
    fn invalid_or_long_header_is_part_of_the_text() {
        for fields in ["never one", &format!("- {}", "x".repeat(HEADER_BYTES_MAX))] {
            let message = format!("<13>1 {fields} mail - - - sent");
            assert_eq!(text(&message), message);
        }
    }

    #[test]
    fn future_or_expired_timestamp_is_replaced() {
        let sent = 1_797_825_600_000_000_000;
        let original = "2026-12-21T04:00:00+00:00";
        for (date, cluster_time, expected) in [
            (sent + 5, 0, sent),
            (sent + 6, 0, sent + 6),
            (sent - FUTURE_MAX, 0, sent),
            (sent / 2, 0, sent / 2),
            (sent / 2, sent + 1, sent),
        ] {
            let arrival = Arrival {
                date,
                cluster_time,
                age_max: 5,
            };
            let (_, line) = line(&format!("<13>1 {original} one mail - - - sent"), arrival);
            assert_eq!(line.time, expected);
            let original = (expected != sent).then_some(original);
            assert_eq!(line.metadata.get("original_timestamp"), original);
        }
    }
}
