//! The certificates of the client port, as etcd's flags name them.

use std::path::{Path, PathBuf};

use clap::{ArgAction, Args};

use super::AllowedNames;

/// The certificates for https:// client URLs.
#[derive(Args, Clone, Debug)]
pub struct ClientCertificateArgs {
    /// Certificate for https:// client URLs, with those between it and its root: a PEM file, read anew for each client.
    #[arg(long, requires = "key_file")]
    pub cert_file: Option<PathBuf>,
    /// Key of --cert-file: a PEM file.
    #[arg(long, requires = "cert_file")]
    pub key_file: Option<PathBuf>,
    /// Accept only clients with a certificate that one of these has signed: a PEM file.
    #[arg(long)]
    pub trusted_ca_file: Option<PathBuf>,
    /// Take the common name in a client's certificate for the name of its user, if it sends no token. This needs --trusted-ca-file.
    #[arg(
        long,
        requires_if("true", "trusted_ca_file"),
        default_value_t = false,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = ArgAction::Set
    )]
    pub client_cert_auth: bool,
    /// Accept only clients whose certificate has one of these common names, separated by commas.
    #[arg(
        long,
        requires = "trusted_ca_file",
        conflicts_with = "client_cert_allowed_hostname"
    )]
    pub client_cert_allowed_cn: Option<String>,
    /// Accept only clients whose certificate is for one of these host names or IP addresses, separated by commas.
    #[arg(long, requires = "trusted_ca_file")]
    pub client_cert_allowed_hostname: Option<String>,
    /// Accept no client whose certificate is in this list of revoked ones: a CRL in a PEM or DER file, read anew for each
    /// client.
    #[arg(long, requires = "trusted_ca_file")]
    pub client_crl_file: Option<PathBuf>,
    /// Without --cert-file, make a certificate in the data directory.
    #[arg(
        long,
        default_value_t = false,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = ArgAction::Set
    )]
    pub auto_tls: bool,
}

/// The files with the certificates of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificates {
    /// The port's own certificate, and those between it and its root.
    pub own: PathBuf,
    /// The key of the port's own certificate.
    pub key: PathBuf,
    /// The certificates that must have signed those of the others. Without them, others need none.
    pub trusted: Option<PathBuf>,
    /// The list of revoked certificates.
    pub revoked: Option<PathBuf>,
    /// The names of which a client's certificate must have one.
    pub allowed: Option<AllowedNames>,
    /// The numbers of the cipher suites that may be used.
    pub cipher_suites: Vec<u16>,
    /// Whether the server makes its own certificate and key if they are missing.
    pub is_made: bool,
}

impl ClientCertificateArgs {
    /// Returns the certificates, or `None` if the flags ask for none.
    pub(super) fn certificates(
        &self,
        data_dir: &Path,
        cipher_suites: &[u16],
    ) -> Option<Certificates> {
        let made = data_dir.join("fixtures/client");
        let (own, key, is_made) = match (&self.cert_file, &self.key_file) {
            (Some(own), Some(key)) => (own.clone(), key.clone(), false),
            _ if self.auto_tls => (made.join("cert.pem"), made.join("key.pem"), true),
            _ => return None,
        };
        let common = self
            .client_cert_allowed_cn
            .clone()
            .map(AllowedNames::Common);
        let hosts = self.client_cert_allowed_hostname.clone();
        Some(Certificates {
            own,
            key,
            trusted: self.trusted_ca_file.clone(),
            revoked: self.client_crl_file.clone(),
            allowed: common.or(hosts.map(AllowedNames::Hosts)),
            cipher_suites: cipher_suites.into(),
            is_made,
        })
    }
}
