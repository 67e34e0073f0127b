//! When the log warns of a certificate's end, and in which words.

use time::{Duration, OffsetDateTime};

use super::Expiry;
use crate::config::CertificateSource;

/// The warnings begin this long before the end.
const NOTICE: Duration = Duration::days(30);
/// Time between two warnings about the same certificate.
const REPEAT: Duration = Duration::DAY;

/// The warnings about one file.
#[derive(Default)]
pub(super) struct Warnings {
    /// The certificate in the last one, and its time.
    last: Option<(Expiry, OffsetDateTime)>,
}

impl Warnings {
    /// Returns the warning that is due now. It names the certificate that ends first, because a file may have hundreds of authorities.
    pub(super) fn due(
        &mut self,
        source: &CertificateSource,
        expiries: &[Expiry],
        now: OffsetDateTime,
    ) -> Option<String> {
        let file = source.file.as_ref()?.display();
        let soon = expiries.iter().filter(|expiry| expiry.at - now <= NOTICE);
        let first = soon.clone().min_by_key(|expiry| expiry.at)?;
        let is_recent = |(named, at): &(Expiry, OffsetDateTime)| {
            named == first && (now - *at).abs() < REPEAT && (first.at < *at) == (first.at < now)
        };
        if self.last.as_ref().is_some_and(is_recent) {
            return None;
        }
        self.last = Some((first.clone(), now));
        let (flag, subject, end) = (source.flag, &first.subject, end(first.at, now));
        let others = match soon.count() - 1 {
            0 => String::new(),
            count => format!("; {count} more in this file end within 30 days, or have ended"),
        };
        let advice = advice(flag);
        Some(format!(
            "{flag}: the certificate of {subject:?} in {file} {end}{others}; {advice}"
        ))
    }
}

fn end(at: OffsetDateTime, now: OffsetDateTime) -> String {
    let moment = format!("{} {:02}:{:02} UTC", at.date(), at.hour(), at.minute());
    match at < now {
        true => format!("has ended at {moment}, and new connections that need it fail"),
        false => format!("ends at {moment}, and new connections that need it fail from then on"),
    }
}

fn advice(flag: &str) -> &'static str {
    match flag {
        "--auto-tls" => "move this file aside and restart the server, which makes a new one",
        "--trusted-ca-file" | "--peer-trusted-ca-file" => {
            "add a new CA to this file, renew all that the old one has signed, and then take the old one out; no restart is needed"
        }
        _ => "renew it, and replace this file and its key; no restart is needed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: i64) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + Duration::days(number)
    }

    fn ending(subject: &str, at: OffsetDateTime) -> Expiry {
        let (subject, serial) = (subject.into(), String::new());
        Expiry {
            subject,
            serial,
            at,
        }
    }

    fn source() -> CertificateSource {
        let (flag, file) = ("--cert-file", Some("one.pem".into()));
        CertificateSource { flag, file }
    }

    #[test]
    fn a_certificate_is_named_each_day_from_30_days_before_its_end() {
        let (mut warnings, file) = (Warnings::default(), [ending("CN=one", day(40))]);
        let hours = (0..40 * 24).map(|hour| day(0) + Duration::hours(hour));
        let warned = hours.filter(|now| warnings.due(&source(), &file, *now).is_some());
        assert_eq!(Vec::from_iter(warned), Vec::from_iter((10..40).map(day)));
    }

    #[test]
    fn the_end_and_another_certificate_are_named_at_once() {
        let mut warnings = Warnings::default();
        let mut due = |file: &[Expiry], now| warnings.due(&source(), file, now).expect("it warns");
        let file = [ending("CN=one", day(40)), ending("CN=ca", day(90))];
        let before = due(&file, day(40) - Duration::MINUTE);
        let begins =
            r#"--cert-file: the certificate of "CN=one" in one.pem ends at 1970-02-10 00:00 UTC"#;
        assert!(before.starts_with(begins), "{before}");
        assert!(!before.contains("more in this file"), "{before}");
        let now = day(40) + Duration::MINUTE;
        assert!(due(&file, now).contains("has ended at 1970-02-10"));
        let other = due(&[ending("CN=ca", day(50)), ending("CN=two", day(45))], now);
        assert!(
            other.contains("CN=two") && other.contains("1 more"),
            "{other}"
        );
    }
}
