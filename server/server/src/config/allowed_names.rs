//! The names in certificates, and the flags that allow only some of them.

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::listed;

/// The names of which a certificate must have one, separated by commas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllowedNames {
    /// Its common name is one of these.
    Common(String),
    /// It is valid for one of these host names or IP addresses.
    Hosts(String),
}

impl AllowedNames {
    /// Returns whether a certificate, in DER, has one of the names.
    pub(crate) fn allow(&self, certificate: &[u8]) -> bool {
        match self {
            Self::Common(names) => {
                common_name(certificate).is_some_and(|own| listed(names).any(|allowed| allowed == own))
            }
            Self::Hosts(hosts) => listed(hosts).any(|host| match ServerName::try_from(host) {
                Ok(host) => is_valid_for(certificate, &host),
                Err(_) => has_pattern(certificate, host),
            }),
        }
    }
}

/// Returns the common name of a certificate in DER. Of several, the last one counts, as in etcd.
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

/// Returns whether a certificate has this very text among its host names, such as `*.example.com`.
fn has_pattern(certificate: &[u8], pattern: &str) -> bool {
    X509Certificate::from_der(certificate).is_ok_and(|(_, certificate)| {
        let names = certificate.subject_alternative_name().ok().flatten();
        let pattern = GeneralName::DNSName(pattern);
        names.is_some_and(|extension| extension.value.general_names.contains(&pattern))
    })
}
