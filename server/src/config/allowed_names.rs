//! Allow lists for the names in certificates.

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::split_list;

/// A comma-separated list of names. A certificate must match at least one of the names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllowedNames {
    /// Allowed common names.
    Common(String),
    /// Allowed host names or IP addresses.
    Hosts(String),
}

impl AllowedNames {
    /// Returns whether a DER-encoded certificate matches one of the names.
    pub(crate) fn allow(&self, certificate: &[u8]) -> bool {
        match self {
            Self::Common(names) => common_name(certificate)
                .is_some_and(|name| split_list(names).any(|allowed| allowed == name)),
            Self::Hosts(hosts) => split_list(hosts).any(|host| match ServerName::try_from(host) {
                Ok(host) => is_valid_for(certificate, &host),
                Err(_) => has_pattern(certificate, host),
            }),
        }
    }
}

/// Returns the common name of a DER-encoded certificate. As in etcd, if the certificate has several
/// common names, the last is used.
pub(crate) fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let name = certificate.subject().iter_common_name().last()?;
    Some(name.as_str().ok()?.into())
}

fn is_valid_for(certificate: &[u8], host: &ServerName<'_>) -> bool {
    let certificate = CertificateDer::from(certificate);
    let parsed = ParsedCertificate::try_from(&certificate);
    parsed.is_ok_and(|certificate| verify_server_name(&certificate, host).is_ok())
}

/// Returns whether a certificate lists the literal `pattern`, such as `*.example.com`, as a DNS
/// name.
fn has_pattern(certificate: &[u8], pattern: &str) -> bool {
    X509Certificate::from_der(certificate).is_ok_and(|(_, certificate)| {
        let names = certificate.subject_alternative_name().ok().flatten();
        let pattern = GeneralName::DNSName(pattern);
        names.is_some_and(|extension| extension.value.general_names.contains(&pattern))
    })
}
