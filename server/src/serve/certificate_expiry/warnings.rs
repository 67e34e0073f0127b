//! Schedules and formats certificate expiry warnings.

use time::{Duration, OffsetDateTime};

use super::Expiry;
use crate::config::CertificateSource;

/// How long before expiry the warnings begin.
const WARNING_PERIOD: Duration = Duration::days(30);
/// The interval between warnings about the same certificate.
const WARNING_INTERVAL: Duration = Duration::DAY;

/// The warning state for one file.
#[derive(Default)]
pub(super) struct Warnings {
    /// The certificate and time of the last warning.
    last: Option<(Expiry, OffsetDateTime)>,
}

impl Warnings {
    /// Returns a warning if one is due. The warning names only the certificate that expires first,
    /// because a file may contain hundreds of CA certificates.
    pub(super) fn due(
        &mut self,
        source: &CertificateSource,
        expiries: &[Expiry],
        now: OffsetDateTime,
    ) -> Option<String> {
        let file = source.file.as_ref()?.display();
        let expiring = expiries.iter().filter(|expiry| expiry.at - now <= WARNING_PERIOD);
        let first = expiring.clone().min_by_key(|expiry| expiry.at)?;
        let is_recent = |(warned, at): &(Expiry, OffsetDateTime)| {
            warned == first
                && (now - *at).abs() < WARNING_INTERVAL
                && (first.at < *at) == (first.at < now)
        };
        if self.last.as_ref().is_some_and(is_recent) {
            return None;
        }
        self.last = Some((first.clone(), now));
        let flag = source.flag;
        let subject = &first.subject;
        let end = describe_expiry(first.at, now);
        let others = match expiring.count() - 1 {
            0 => String::new(),
            count => format!(
                "; {count} more certificates in this file have expired or expire within 30 days"
            ),
        };
        let hint = hint(flag);
        Some(format!("{flag}: the certificate of {subject:?} in {file} {end}{others}; {hint}"))
    }
}

fn describe_expiry(at: OffsetDateTime, now: OffsetDateTime) -> String {
    let time = format!("{} {:02}:{:02} UTC", at.date(), at.hour(), at.minute());
    if at < now {
        format!("expired at {time}, so new connections that depend on it fail")
    } else {
        format!("expires at {time}, after which new connections that depend on it will fail")
    }
}

fn hint(flag: &str) -> &'static str {
    match flag {
        "--auto-tls" => "move this file aside and restart the server to generate a new one",
        "--trusted-ca-file" | "--peer-trusted-ca-file" => {
            "add a new CA to this file, reissue all certificates signed by the old CA, and then \
             remove the old CA; no restart is needed"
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

    fn expiring(subject: &str, at: OffsetDateTime) -> Expiry {
        let subject = subject.into();
        let serial = String::new();
        Expiry { subject, serial, at }
    }

    fn source() -> CertificateSource {
        let flag = "--cert-file";
        let file = Some("one.pem".into());
        CertificateSource { flag, file }
    }

    #[test]
    fn warns_daily_from_30_days_before_expiry() {
        let mut warnings = Warnings::default();
        let file = [expiring("CN=one", day(40))];
        let hours = (0..40 * 24).map(|hour| day(0) + Duration::hours(hour));
        let warned: Vec<_> =
            hours.filter(|now| warnings.due(&source(), &file, *now).is_some()).collect();
        assert_eq!(warned, (10..40).map(day).collect::<Vec<_>>());
    }

    #[test]
    fn warns_immediately_on_expiry_or_new_certificate() {
        let mut warnings = Warnings::default();
        let mut due = |file: &[Expiry], now| {
            warnings.due(&source(), file, now).expect("a warning should be due")
        };
        let file = [expiring("CN=one", day(40)), expiring("CN=ca", day(90))];
        let before = due(&file, day(40) - Duration::MINUTE);
        let prefix = r#"--cert-file: the certificate of "CN=one" in one.pem expires at 1970-02-10 00:00 UTC"#;
        assert!(before.starts_with(prefix), "{before}");
        assert!(!before.contains("more certificates"), "{before}");
        let now = day(40) + Duration::MINUTE;
        assert!(due(&file, now).contains("expired at 1970-02-10"));
        let other = due(&[expiring("CN=ca", day(50)), expiring("CN=two", day(45))], now);
        assert!(other.contains("CN=two") && other.contains("1 more"), "{other}");
    }
}
