//! The check of the other side's certificate. Replicas, the server's client port and its commands all use this one.

mod ca_flag;

use std::fmt;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

/// A further condition on a certificate. It gets the certificate in DER.
pub type Condition = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// The certificates that are accepted. As in Go and OpenSSL, the other side may show one with `CA:TRUE`.
#[derive(Clone, Default)]
pub struct Trust {
    /// One of these must have signed the certificate.
    pub authorities: Vec<CertificateDer<'static>>,
    /// The lists of revoked certificates. There may be authorities without a list.
    pub revoked: Vec<CertificateRevocationListDer<'static>>,
    /// The certificate must fulfil this, too.
    pub condition: Option<Condition>,
}

impl Trust {
    /// Returns the check for the side that accepts connections.
    ///
    /// # Errors
    /// If there is no authority, or a list of revoked certificates can't be read.
    pub fn in_clients(self) -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
        let roots = roots(self.authorities);
        let usual = WebPkiClientVerifier::builder_with_provider(roots, ca_flag::provider())
            .with_crls(self.revoked)
            .allow_unknown_revocation_status()
            .build()?;
        let condition = self.condition;
        Ok(Arc::new(Verifier { usual, condition }))
    }

    /// Returns the check for the side that begins connections.
    ///
    /// # Errors
    /// If there is no authority, or a list of revoked certificates can't be read.
    pub fn in_servers(self) -> Result<Arc<dyn ServerCertVerifier>, VerifierBuilderError> {
        let roots = roots(self.authorities);
        let usual = WebPkiServerVerifier::builder_with_provider(roots, ca_flag::provider())
            .with_crls(self.revoked)
            .allow_unknown_revocation_status()
            .build()?;
        let condition = self.condition;
        Ok(Arc::new(Verifier { usual, condition }))
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trust")
    }
}

/// Returns the cryptography, with all its cipher suites.
#[allow(
    deprecated,
    reason = "the recommended one needs more than a C compiler on some machines"
)]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Returns the cryptography with only these cipher suites, by their numbers at IANA. A version of TLS without a suite is not spoken.
pub fn provider_with(cipher_suites: &[u16]) -> CryptoProvider {
    let mut provider = provider();
    let suites = &mut provider.cipher_suites;
    suites.retain(|it| cipher_suites.contains(&it.suite().into()));
    provider
}

fn roots(authorities: Vec<CertificateDer<'static>>) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    roots.into()
}

/// The verifier of rustls, with a further condition, and without its refusal of `CA:TRUE`.
struct Verifier<V: ?Sized> {
    usual: Arc<V>,
    condition: Option<Condition>,
}

impl<V: ?Sized> Verifier<V> {
    fn check_condition(&self, certificate: &[u8]) -> Result<(), Error> {
        if self.condition.as_ref().is_none_or(|it| it(certificate)) {
            Ok(())
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }
}

impl<V: ?Sized> fmt::Debug for Verifier<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verifier")
    }
}

impl ClientCertVerifier for Verifier<dyn ClientCertVerifier> {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let cleared = ca_flag::cleared(own);
        let verified = self
            .usual
            .verify_client_cert(&cleared, intermediates, now)?;
        self.check_condition(own).map(|()| verified)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.usual.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

impl ServerCertVerifier for Verifier<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (usual, cleared) = (&self.usual, ca_flag::cleared(own));
        let verified =
            usual.verify_server_cert(&cleared, intermediates, name, ocsp_response, now)?;
        self.check_condition(own).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}
