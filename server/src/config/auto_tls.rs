//! The certificates for `--peer-auto-tls`. They are signed by a CA with a publicly known key, so
//! they provide encryption but no authentication.

use std::error::Error;
use std::io;
use std::sync::Arc;

use littleraft::config::Tls;
use littleraft_cli::trust::Trust;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, PKCS_ED25519};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::{ClientConfig, ServerConfig};

/// The server name in these certificates, regardless of the member's address.
const NAME: &str = "little-raft";
/// The PKCS #8 prefix of a 32-byte Ed25519 key.
const ED25519: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

type BoxError = Box<dyn Error + Send + Sync>;

/// The credentials for one connection.
pub(super) struct Generated {
    pub certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
    trust: Trust,
}

/// Returns a configuration that generates a certificate for each connection.
pub(super) fn tls(provider: CryptoProvider) -> Tls {
    let for_client = Arc::new(provider);
    let for_server = Arc::clone(&for_client);
    Tls::new(
        move || client_config(Arc::clone(&for_client)).map_err(io::Error::other),
        move || server_config(Arc::clone(&for_server)).map_err(io::Error::other),
    )
}

fn client_config(provider: Arc<CryptoProvider>) -> Result<ClientConfig, BoxError> {
    let Generated { certificate, key, trust } = generate()?;
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(trust.server_verifier()?)
        .with_client_auth_cert(vec![certificate], key)?)
}

fn server_config(provider: Arc<CryptoProvider>) -> Result<ServerConfig, BoxError> {
    let Generated { certificate, key, trust } = generate()?;
    Ok(ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(trust.client_verifier()?)
        .with_single_cert(vec![certificate], key)?)
}

pub(super) fn generate() -> Result<Generated, rcgen::Error> {
    let ca_key = PrivatePkcs8KeyDer::from([ED25519, &[0; 32]].concat());
    let ca_key = KeyPair::from_pkcs8_der_and_sign_algo(&ca_key, &PKCS_ED25519)?;
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(ca, ca_key)?;
    // Handshakes are slower with the default, P-384.
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = CertificateParams::new([NAME.to_owned()])?.signed_by(&key, &ca)?;
    Ok(Generated {
        certificate: certificate.into(),
        key: PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
        trust: Trust {
            authorities: vec![ca.der().clone()],
            server_name: Some(NAME.try_into().expect("the name should be valid")),
            ..Trust::default()
        },
    })
}
