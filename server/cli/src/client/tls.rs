//! TLS connections, configured with the same flags as in etcdctl.

use std::future::poll_fn;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{ArgAction, Args};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use littleraft_input::pem::{FileError, certificates, key};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme, crypto,
};
use tonic::transport::{Channel, Endpoint, Uri};
use tower::{ServiceExt, service_fn};

use super::ClientError;
use crate::trust::{Trust, provider};

/// How long to wait for the server to reject the client certificate.
const REJECTION_TIMEOUT: Duration = Duration::from_millis(500);

/// The TLS options.
#[derive(Args, Clone, Debug)]
pub struct TlsArgs {
    /// PEM file with the CA certificates used to verify servers [default: the system's CA
    /// certificates]
    #[arg(long, env = "ETCDCTL_CACERT", global = true)]
    #[arg(help_heading = "TLS options")]
    pub cacert: Option<PathBuf>,
    /// PEM file with the client certificate.
    #[arg(long, env = "ETCDCTL_CERT", global = true)]
    #[arg(help_heading = "TLS options")]
    pub cert: Option<PathBuf>,
    /// PEM file with the private key for --cert.
    #[arg(id = "cert_key", long = "key", env = "ETCDCTL_KEY", global = true)]
    #[arg(help_heading = "TLS options")]
    pub key: Option<PathBuf>,
    /// Skip server certificate verification (insecure; for testing only).
    #[arg(
        long,
        env = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
        global = true,
        default_value_t = false,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = ArgAction::Set,
        value_parser = BoolishValueParser::new(),
        help_heading = "TLS options"
    )]
    pub insecure_skip_tls_verify: bool,
    /// Set to `false` to use TLS for endpoints without a scheme. Passing --cacert or --cert has the
    /// same effect.
    #[arg(
        long,
        env = "ETCDCTL_INSECURE_TRANSPORT",
        global = true,
        default_value_t = true,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = ArgAction::Set,
        value_parser = BoolishValueParser::new(),
        help_heading = "TLS options"
    )]
    pub insecure_transport: bool,
}

impl TlsArgs {
    /// Returns the default scheme for endpoints that do not specify one.
    pub(super) fn scheme(&self) -> &'static str {
        let is_tls = !self.insecure_transport || self.cacert.is_some() || self.cert.is_some();
        if is_tls { "https" } else { "http" }
    }

    pub(super) fn config(&self) -> Result<ClientConfig, ClientError> {
        let builder = ClientConfig::builder_with_provider(provider().into());
        let builder = builder.with_safe_default_protocol_versions();
        let builder = builder.expect("provider should support the default TLS versions");
        let builder = match self.verifier()? {
            Some(verifier) => builder.dangerous().with_custom_certificate_verifier(verifier),
            None => builder.with_root_certificates(RootCertStore::empty()),
        };
        let mut config = match (&self.cert, &self.key) {
            (Some(cert), Some(path)) => builder
                .with_client_auth_cert(
                    certificates(cert).map_err(unusable)?,
                    key(path).map_err(unusable)?,
                )
                .map_err(|error| {
                    ClientError::Usage(format!("--cert {} and --key: {error}", cert.display()))
                })?,
            (None, None) => builder.with_no_client_auth(),
            _ => {
                let text = "--cert and --key must be used together";
                return Err(ClientError::Usage(text.into()));
            }
        };
        config.alpn_protocols = vec![b"h2".into()];
        Ok(config)
    }

    /// Returns the server certificate verifier, or `None` if the system has no usable CA
    /// certificates. Endpoints without TLS still work then.
    fn verifier(&self) -> Result<Option<Arc<dyn ServerCertVerifier>>, ClientError> {
        if self.insecure_skip_tls_verify {
            return Ok(Some(Arc::new(NoVerification(provider()))));
        }
        let trusting = |authorities| Trust { authorities, ..Trust::default() }.server_verifier();
        let Some(path) = &self.cacert else {
            return Ok(trusting(rustls_native_certs::load_native_certs().certs).ok());
        };
        let verifier = trusting(certificates(path).map_err(unusable)?);
        let describe = |error| ClientError::Usage(format!("--cacert {}: {error}", path.display()));
        verifier.map(Some).map_err(describe)
    }
}

fn unusable(error: FileError) -> ClientError {
    ClientError::Usage(error.to_string())
}

/// Connects to an `https://` endpoint.
pub(super) async fn connect(
    endpoint: &Endpoint,
    config: &Arc<ClientConfig>,
) -> Result<Channel, tonic::transport::Error> {
    let connector = TlsConnector::from(Arc::clone(config));
    let mut tcp = HttpConnector::new();
    // The first address of a name may drop packets (RFC 8305).
    tcp.set_connection_attempt_delay(Some(Duration::from_millis(250)));
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let connect = move |url: Uri| {
        let (connector, tcp) = (connector.clone(), tcp.clone());
        async move {
            let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
            let stream = tcp.oneshot(url.clone()).await.map_err(io::Error::other)?.into_inner();
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            let mut stream = connector.connect(name, stream).await?;
            await_acceptance(&mut stream).await?;
            Ok::<_, io::Error>(TokioIo::new(stream))
        }
    };
    endpoint.connect_with_connector(service_fn(connect)).await
}

/// Waits until the server accepts or rejects the client certificate.
///
/// In TLS 1.3, the server's rejection arrives after the client has completed the handshake. Without
/// this wait, a rejection would look like an ordinary connection loss. The wait is normally short,
/// because a server that accepts the certificate sends data immediately.
async fn await_acceptance(stream: &mut TlsStream<TcpStream>) -> io::Result<()> {
    // On timeout, assume that the certificate was accepted.
    let _ = timeout(REJECTION_TIMEOUT, stream.get_ref().0.readable()).await;
    let peeked = poll_fn(|context| {
        let read = Pin::new(&mut *stream).poll_read(context, &mut ReadBuf::new(&mut []));
        Poll::Ready(read)
    });
    match peeked.await {
        Poll::Ready(error @ Err(_)) => error,
        _ => Ok(()),
    }
}

/// Returns a hint for a known TLS error message, or an empty string.
pub(super) fn hint(failure: &str) -> &'static str {
    let hints = [
        ("UnknownIssuer", "; use --cacert to specify the CA that signed the server's certificate"),
        ("not valid for name", "; connect using a host name listed in the server's certificate"),
        ("certificate expired", "; the server needs a new certificate"),
        ("CertificateRequired", "; the server requires a client certificate: use --cert and --key"),
        (
            "received fatal alert",
            "; see the server's log for why it rejected the certificate in --cert",
        ),
        ("InvalidContentType", "; the server does not use TLS: connect with http://"),
    ];
    let hint = hints.iter().find(|(text, _)| failure.contains(text));
    hint.map_or("", |(_, hint)| hint)
}

/// A verifier that accepts any server certificate.
#[derive(Debug)]
struct NoVerification(CryptoProvider);

impl ServerCertVerifier for NoVerification {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_ca_certificate_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        let pem = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        std::fs::write(&path, pem).unwrap();
        let args = TlsArgs {
            cacert: Some(path),
            cert: None,
            key: None,
            insecure_skip_tls_verify: false,
            insecure_transport: true,
        };
        let error = args.config().unwrap_err().to_string();
        assert!(error.contains("ca.pem"), "{error}");
    }
}
