//! TLS flags for the peer port, named as in etcd.

use std::io;
use std::path::PathBuf;

use clap::{ArgAction, Args};
use littleraft::config::{Certificates, Tls};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, Error, IsCa, KeyPair, PKCS_ED25519,
};
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;

use super::{AllowedNames, ConfigError};

/// The certificates for https:// peer URLs.
#[derive(Args, Clone, Debug)]
pub struct PeerCertificateArgs {
    /// Certificate chain for https:// peer URLs (PEM); reloaded for each connection.
    #[arg(long, requires_all = ["peer_key_file", "peer_trusted_ca_file"])]
    pub peer_cert_file: Option<PathBuf>,
    /// Private key for --peer-cert-file (PEM).
    #[arg(long, requires = "peer_cert_file")]
    pub peer_key_file: Option<PathBuf>,
    /// Client certificate for outgoing peer connections, if --peer-cert-file is valid only for
    /// servers (PEM).
    #[arg(long, requires_all = ["peer_client_key_file", "peer_cert_file"])]
    pub peer_client_cert_file: Option<PathBuf>,
    /// Private key for --peer-client-cert-file (PEM).
    #[arg(long, requires = "peer_client_cert_file")]
    pub peer_client_key_file: Option<PathBuf>,
    /// CA certificates (PEM); peers must present a certificate signed by one of them.
    #[arg(long)]
    pub peer_trusted_ca_file: Option<PathBuf>,
    /// Comma-separated common names; a peer certificate must have one of them.
    #[arg(long, requires = "peer_cert_file")]
    pub peer_cert_allowed_cn: Option<String>,
    /// Comma-separated host names or IP addresses; a peer certificate must be valid for one of
    /// them.
    #[arg(
        long,
        requires = "peer_cert_file",
        conflicts_with = "peer_cert_allowed_cn"
    )]
    pub peer_cert_allowed_hostname: Option<String>,
    /// Certificate revocation list for peer certificates (PEM or DER); reloaded for each
    /// connection.
    #[arg(long, requires = "peer_cert_file")]
    pub peer_crl_file: Option<PathBuf>,
    /// Encrypt https:// peer traffic without authenticating peers if --peer-cert-file is not set.
    /// Cannot be combined with --peer-trusted-ca-file.
    #[arg(
        long,
        default_value_t = false,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = ArgAction::Set
    )]
    pub peer_auto_tls: bool,
}

impl PeerCertificateArgs {
    /// Returns an error if a peer CA is configured but would have no effect because peers are not
    /// authenticated.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let is_for_everybody = self.peer_auto_tls && self.peer_cert_file.is_none();
        if is_for_everybody && self.peer_trusted_ca_file.is_some() {
            Err(ConfigError::UnusedAuthority)
        } else {
            Ok(())
        }
    }

    /// Returns the TLS configuration, or `None` if the flags do not enable TLS.
    pub(super) fn tls(&self) -> Option<Tls> {
        let (own, key) = (&self.peer_cert_file, &self.peer_key_file);
        let tls = match (own, key, &self.peer_trusted_ca_file) {
            (Some(own), Some(key), Some(trusted)) => Tls::from_files(own, key, trusted),
            _ if self.peer_auto_tls => unauthenticated_tls(),
            _ => return None,
        };
        let tls = match (&self.peer_client_cert_file, &self.peer_client_key_file) {
            (Some(own), Some(key)) => tls.dial_with(own, key),
            _ => tls,
        };
        let common = self.peer_cert_allowed_cn.clone().map(AllowedNames::Common);
        let hosts = self.peer_cert_allowed_hostname.clone();
        let tls = match common.or(hosts.map(AllowedNames::Hosts)) {
            Some(names) => tls.only_if(move |certificate| names.allow(certificate)),
            None => tls,
        };
        Some(match &self.peer_crl_file {
            Some(list) => tls.refuse_revoked(list),
            None => tls,
        })
    }
}

/// Returns certificates signed by a CA with a publicly known key. They provide encryption but no
/// authentication.
fn unauthenticated_tls() -> Tls {
    Tls::new(|| make().map_err(io::Error::other)).for_name(NAME)
}

/// The server name in these certificates, regardless of the member's address.
const NAME: &str = "little-raft";
/// The PKCS #8 prefix of a 32-byte Ed25519 key.
const ED25519: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Generates the certificates for `--peer-auto-tls`.
pub(super) fn make() -> Result<Certificates, Error> {
    let known = PrivatePkcs8KeyDer::from([ED25519, &[0; 32]].concat());
    let known = KeyPair::from_pkcs8_der_and_sign_algo(&known, &PKCS_ED25519)?;
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, known)?;
    let key = KeyPair::generate()?;
    let own = CertificateParams::new([NAME.to_owned()])?.signed_by(&key, &authority)?;
    Ok(Certificates {
        own: own.pem().into(),
        key: key.serialize_pem().into(),
        authorities: authority.pem().into(),
    })
}
