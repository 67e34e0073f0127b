//! Connections under TLS. The flags are etcdctl's.

use std::future::poll_fn;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use clap::{ArgAction, Args};
use hyper_util::rt::TokioIo;
use little_raft_net::trust::{Trust, provider};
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
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::ClientError;
use crate::pem::{FileError, certificates, key};

/// Time that a server has to refuse this client's certificate.
const JUDGEMENT_TIMEOUT: Duration = Duration::from_millis(500);

/// The options for reaching a server under TLS.
#[derive(Args, Clone, Debug)]
pub struct TlsArgs {
    /// CA certificates that have signed those of the servers: a PEM file [default: those of this machine]
    #[arg(long, env = "ETCDCTL_CACERT", global = true)]
    pub cacert: Option<PathBuf>,
    /// Certificate to show to servers: a PEM file.
    #[arg(long, env = "ETCDCTL_CERT", global = true)]
    pub cert: Option<PathBuf>,
    /// Key of --cert: a PEM file.
    #[arg(id = "cert_key", long = "key", env = "ETCDCTL_KEY", global = true)]
    pub key: Option<PathBuf>,
    /// Trust any server. Only for tests: somebody else may answer.
    #[arg(
        long,
        env = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
        global = true,
        default_value_t = false,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = ArgAction::Set
    )]
    pub insecure_skip_tls_verify: bool,
    /// With `false`, endpoints without http:// are asked under TLS. --cacert and --cert have the same effect.
    #[arg(
        long,
        env = "ETCDCTL_INSECURE_TRANSPORT",
        global = true,
        default_value_t = true,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = ArgAction::Set
    )]
    pub insecure_transport: bool,
}

impl TlsArgs {
    /// Returns the scheme of an endpoint without one.
    pub(super) fn scheme(&self) -> &'static str {
        let is_tls = !self.insecure_transport || self.cacert.is_some() || self.cert.is_some();
        if is_tls { "https" } else { "http" }
    }

    pub(super) fn config(&self) -> Result<ClientConfig, ClientError> {
        let bad = |error: FileError| ClientError::Usage(error.to_string());
        let builder = ClientConfig::builder_with_provider(provider().into());
        let builder = builder.with_safe_default_protocol_versions();
        let builder = builder.expect("there are ciphers for each version");
        let builder = match self.verifier().map_err(bad)? {
            Some(verifier) => builder
                .dangerous()
                .with_custom_certificate_verifier(verifier),
            None => builder.with_root_certificates(RootCertStore::empty()),
        };
        let mut config = match (&self.cert, &self.key) {
            (Some(cert), Some(path)) => builder
                .with_client_auth_cert(certificates(cert).map_err(bad)?, key(path).map_err(bad)?)
                .map_err(|error| {
                    ClientError::Usage(format!("--cert {} and --key: {error}", cert.display()))
                })?,
            (None, None) => builder.with_no_client_auth(),
            _ => {
                let text = "--cert and --key belong together, and one of them is missing";
                return Err(ClientError::Usage(text.into()));
            }
        };
        config.alpn_protocols = vec![b"h2".into()];
        Ok(config)
    }

    /// Returns the check of servers, or `None` if no authority is known.
    fn verifier(&self) -> Result<Option<Arc<dyn ServerCertVerifier>>, FileError> {
        if self.insecure_skip_tls_verify {
            return Ok(Some(Arc::new(Anybody(provider()))));
        }
        let trust = Trust {
            authorities: match &self.cacert {
                Some(path) => certificates(path)?,
                None => rustls_native_certs::load_native_certs().certs,
            },
            ..Trust::default()
        };
        Ok(trust.in_servers().ok())
    }
}

/// Connects to an endpoint with https://.
pub(super) async fn connect(
    endpoint: &Endpoint,
    config: &Arc<ClientConfig>,
) -> Result<Channel, tonic::transport::Error> {
    let connector = TlsConnector::from(Arc::clone(config));
    let connect = move |url: Uri| {
        let connector = connector.clone();
        async move {
            let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
            let stream = TcpStream::connect((host, url.port_u16().unwrap_or(443))).await?;
            stream.set_nodelay(true)?;
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            let mut stream = connector.connect(name, stream).await?;
            judged(&mut stream).await?;
            Ok::<_, io::Error>(TokioIo::new(stream))
        }
    };
    endpoint.connect_with_connector(service_fn(connect)).await
}

/// Waits until the server has judged this client's certificate. Under TLS 1.3 it does so after the handshake, and its refusal
/// would look like any lost connection. A server that accepts the client says something at once, too.
async fn judged(stream: &mut TlsStream<TcpStream>) -> io::Result<()> {
    // If it says nothing, it has either accepted the client, or is too slow to be waited for.
    let _ = timeout(JUDGEMENT_TIMEOUT, stream.get_ref().0.readable()).await;
    let looked = poll_fn(|context| {
        let read = Pin::new(&mut *stream).poll_read(context, &mut ReadBuf::new(&mut []));
        Poll::Ready(read)
    });
    match looked.await {
        Poll::Ready(refused @ Err(_)) => refused,
        _ => Ok(()),
    }
}

/// Returns what to do about a connection that failed with this text, if it is about TLS.
pub(super) fn advice(failure: &str) -> &'static str {
    let known = [
        (
            "UnknownIssuer",
            "; name the CA that has signed the server's certificate with --cacert",
        ),
        (
            "not valid for name",
            "; ask the server by a name that its certificate is for",
        ),
        (
            "certificate expired",
            "; the server needs a new certificate",
        ),
        (
            "CertificateRequired",
            "; the server wants a certificate: give --cert and --key",
        ),
        (
            "received fatal alert",
            "; the server's log says why it refuses the certificate in --cert",
        ),
        (
            "InvalidContentType",
            "; the server speaks no TLS: use http://",
        ),
    ];
    let advice = known.iter().find(|(text, _)| failure.contains(text));
    advice.map_or("", |(_, advice)| advice)
}

/// Accepts every certificate.
#[derive(Debug)]
struct Anybody(CryptoProvider);

impl ServerCertVerifier for Anybody {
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
