//! The certificates of the peer port, as etcd's flags name them.

use std::io;
use std::path::PathBuf;

use clap::{ArgAction, Args};
use little_raft::config::{Certificates, Tls};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, Error, IsCa, KeyPair, PKCS_ED25519,
};
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;

use super::{AllowedNames, ConfigError};

/// The certificates for https:// peer URLs.
#[derive(Args, Clone, Debug)]
pub struct PeerCertificateArgs {
    /// Certificate for https:// peer URLs, with those between it and its root: a PEM file, read anew for each connection.
    #[arg(long, requires_all = ["peer_key_file", "peer_trusted_ca_file"])]
    pub peer_cert_file: Option<PathBuf>,
    /// Key of --peer-cert-file: a PEM file.
    #[arg(long, requires = "peer_cert_file")]
    pub peer_key_file: Option<PathBuf>,
    /// Certificate for connections to other members, if that of --peer-cert-file is only for servers: a PEM file.
    #[arg(long, requires_all = ["peer_client_key_file", "peer_cert_file"])]
    pub peer_client_cert_file: Option<PathBuf>,
    /// Key of --peer-client-cert-file: a PEM file.
    #[arg(long, requires = "peer_client_cert_file")]
    pub peer_client_key_file: Option<PathBuf>,
    /// Listen only to members with a certificate that one of these has signed: a PEM file.
    #[arg(long)]
    pub peer_trusted_ca_file: Option<PathBuf>,
    /// Speak only with members whose certificate has one of these common names, separated by commas.
    #[arg(long, requires = "peer_cert_file")]
    pub peer_cert_allowed_cn: Option<String>,
    /// Speak only with members whose certificate is for one of these host names or IP addresses, separated by commas.
    #[arg(
        long,
        requires = "peer_cert_file",
        conflicts_with = "peer_cert_allowed_cn"
    )]
    pub peer_cert_allowed_hostname: Option<String>,
    /// Listen to no member whose certificate is in this list of revoked ones: a CRL in a PEM or DER file, read anew for each
    /// connection.
    #[arg(long, requires = "peer_cert_file")]
    pub peer_crl_file: Option<PathBuf>,
    /// Without --peer-cert-file, encrypt https:// peer URLs, and listen to everybody. --peer-trusted-ca-file is refused then.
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
    /// Checks that no authority is named which would keep nobody out.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let is_for_everybody = self.peer_auto_tls && self.peer_cert_file.is_none();
        match is_for_everybody && self.peer_trusted_ca_file.is_some() {
            true => Err(ConfigError::UnusedAuthority),
            false => Ok(()),
        }
    }

    /// Returns the certificates, or `None` if the flags ask for none.
    pub(super) fn tls(&self) -> Option<Tls> {
        let (own, key) = (&self.peer_cert_file, &self.peer_key_file);
        let tls = match (own, key, &self.peer_trusted_ca_file) {
            (Some(own), Some(key), Some(trusted)) => Tls::from_files(own, key, trusted),
            _ if self.peer_auto_tls => for_everybody(),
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

/// Returns certificates of an authority whose key everybody knows. They encrypt, and prove nothing.
fn for_everybody() -> Tls {
    Tls::new(|| make().map_err(io::Error::other)).for_name(NAME)
}

/// The name in these certificates, wherever a member is reached.
const NAME: &str = "little-raft";
/// What PKCS #8 has before the 32 bytes of an Ed25519 key.
const ED25519: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Makes the certificates of `--peer-auto-tls`.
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
