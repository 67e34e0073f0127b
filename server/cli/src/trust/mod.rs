//! Certificate verification as in etcd, for the peer port, the client ports and the command-line
//! tools.

mod ca_flag;

use std::fmt;
use std::sync::Arc;

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, ServerName, UnixTime,
};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

/// An additional check that receives the DER-encoded certificate.
pub type Condition = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// Defines which certificates are accepted. As in Go and OpenSSL, the end-entity certificate may
/// have `CA:TRUE`.
#[derive(Clone, Default)]
pub struct Trust {
    /// The trusted CAs, one of which must have signed the certificate.
    pub authorities: Vec<CertificateDer<'static>>,
    /// The certificate revocation lists (CRLs). A CA does not need to have one.
    pub revoked: Vec<CertificateRevocationListDer<'static>>,
    /// An additional check that the certificate must pass.
    pub condition: Option<Condition>,
    /// The name that a server's certificate must be valid for, instead of the dialed host.
    pub server_name: Option<ServerName<'static>>,
}

impl Trust {
    /// Returns a verifier for client certificates.
    ///
    /// # Errors
    /// Fails if there is no CA or a CRL cannot be parsed.
    pub fn client_verifier(self) -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
        let roots = roots(self.authorities);
        let inner = WebPkiClientVerifier::builder_with_provider(roots, ca_flag::provider())
            .with_crls(self.revoked)
            .allow_unknown_revocation_status()
            .build()?;
        Ok(Arc::new(Verifier { inner, condition: self.condition, server_name: self.server_name }))
    }

    /// Returns a verifier for server certificates.
    ///
    /// # Errors
    /// Fails if there is no CA or a CRL cannot be parsed.
    pub fn server_verifier(self) -> Result<Arc<dyn ServerCertVerifier>, VerifierBuilderError> {
        let roots = roots(self.authorities);
        let inner = WebPkiServerVerifier::builder_with_provider(roots, ca_flag::provider())
            .with_crls(self.revoked)
            .allow_unknown_revocation_status()
            .build()?;
        Ok(Arc::new(Verifier { inner, condition: self.condition, server_name: self.server_name }))
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trust")
    }
}

/// Returns the crypto provider with all of its cipher suites.
#[allow(
    deprecated,
    reason = "the recommended provider needs more than a C compiler to build on some platforms"
)]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Returns the crypto provider restricted to the cipher suites with the given IANA numbers. A TLS
/// version with no remaining suite is disabled.
pub fn provider_with(cipher_suites: &[u16]) -> CryptoProvider {
    let mut provider = provider();
    let suites = &mut provider.cipher_suites;
    suites.retain(|suite| cipher_suites.contains(&suite.suite().into()));
    provider
}

fn roots(authorities: Vec<CertificateDer<'static>>) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    // Only the system's certificates can be unparsable, because the PEM reader rejects those.
    roots.add_parsable_certificates(authorities);
    roots.into()
}

/// Wraps a rustls verifier to apply an additional check and to accept `CA:TRUE`.
struct Verifier<V: ?Sized> {
    inner: Arc<V>,
    condition: Option<Condition>,
    server_name: Option<ServerName<'static>>,
}

impl<V: ?Sized> Verifier<V> {
    fn check_condition(&self, certificate: &[u8]) -> Result<(), Error> {
        if self.condition.as_ref().is_none_or(|condition| condition(certificate)) {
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
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let cleared = ca_flag::cleared(end_entity);
        let verified = self.inner.verify_client_cert(&cleared, intermediates, now)?;
        self.check_condition(end_entity).map(|()| verified)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        end_entity: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, end_entity, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        end_entity: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, end_entity, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

impl ServerCertVerifier for Verifier<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let inner = &self.inner;
        let cleared = ca_flag::cleared(end_entity);
        let name = self.server_name.as_ref().unwrap_or(name);
        let verified =
            inner.verify_server_cert(&cleared, intermediates, name, ocsp_response, now)?;
        self.check_condition(end_entity).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        end_entity: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, end_entity, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        end_entity: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, end_entity, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Returns a hint if `error` may be caused by a certificate or key that other TLS libraries accept.
pub fn unsupported_hint(error: &Error) -> Option<&'static str> {
    use tokio_rustls::rustls::CertificateError::{
        Other, UnsupportedSignatureAlgorithmContext,
        UnsupportedSignatureAlgorithmForPublicKeyContext,
    };

    let is_unsupported = matches!(
        error,
        Error::General(_)
            | Error::InvalidCertificate(
                Other(_)
                    | UnsupportedSignatureAlgorithmContext { .. }
                    | UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
            )
    );
    is_unsupported.then_some(
        "; X.509 version 1, P-521 keys and ECDSA with SHA-512 are not supported; reissue such \
         certificates with `openssl x509 -req -sha256 -extfile FILE` and RSA or P-256 keys (see \
         server/docs/migrate-from-etcd.md)",
    )
}
