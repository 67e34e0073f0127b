//! Mutual TLS between replicas.
//!
//! A connection carries messages in one direction, so its two sides use different types. The dialer
//! has a [`Session`], which encrypts data written by any of its threads. The acceptor has a
//! stream, which a single thread reads like a socket.

use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

use bytes::Bytes;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Error, ServerConfig, ServerConnection,
    StreamOwned,
};

use crate::Reason;
use crate::error::Failure;
use crate::stream::Stream;
use crate::trust::{self, Condition, Trust, unsupported_hint};

/// The TLS configuration with which replicas authenticate each other. Anyone who holds a
/// certificate signed by the same CA can impersonate any member.
///
/// Certificates are loaded for each new connection, so they can be rotated while a replica is
/// running. Existing connections are not affected.
#[derive(Clone)]
pub struct Tls {
    source: Arc<dyn Fn() -> io::Result<Certificates> + Send + Sync>,
    /// A separate certificate and key for outgoing connections, if any.
    dialing: Option<(PathBuf, PathBuf)>,
    name: Option<String>,
    revoked: Option<PathBuf>,
    condition: Option<Condition>,
    cipher_suites: Option<Vec<u16>>,
}

/// The PEM-encoded certificates and key of a replica.
#[derive(Clone)]
pub struct Certificates {
    /// The replica's certificate, followed by any intermediate certificates. It must be valid for
    /// the host name or IP address that peers dial.
    pub own: Vec<u8>,
    /// The private key of the replica's certificate.
    pub key: Vec<u8>,
    /// The certificates of the CAs that are trusted to sign peer certificates.
    pub authorities: Vec<u8>,
}

impl Tls {
    /// Loads the certificates from `source` for each new connection.
    pub fn new(source: impl Fn() -> io::Result<Certificates> + Send + Sync + 'static) -> Self {
        Self {
            source: Arc::new(source),
            dialing: None,
            name: None,
            revoked: None,
            condition: None,
            cipher_suites: None,
        }
    }

    /// Loads the replica's certificate, its private key and the trusted CA certificates from PEM
    /// files for each new connection.
    pub fn from_files(
        own: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        authorities: impl Into<PathBuf>,
    ) -> Self {
        let (own, key, authorities) = (own.into(), key.into(), authorities.into());
        Self::new(move || {
            Ok(Certificates {
                own: read(&own)?,
                key: read(&key)?,
                authorities: read(&authorities)?,
            })
        })
    }

    /// Presents a separate certificate on outgoing connections.
    ///
    /// A replica is both a server and a client, but many CAs issue a certificate for only one of
    /// these roles. The certificate and key are loaded from PEM files for each outgoing connection.
    #[must_use]
    pub fn dial_with(self, own: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        let dialing = Some((own.into(), key.into()));
        Self { dialing, ..self }
    }

    /// Verifies all peer certificates against this host name instead of the dialed address.
    #[must_use]
    pub fn for_name(self, name: &str) -> Self {
        let name = Some(name.into());
        Self { name, ..self }
    }

    /// Rejects peers whose certificate is in the given certificate revocation list (CRL). The file
    /// is loaded for each new connection, and must be signed by the CA that issued the
    /// certificates.
    #[must_use]
    pub fn refuse_revoked(self, list: impl Into<PathBuf>) -> Self {
        let revoked = Some(list.into());
        Self { revoked, ..self }
    }

    /// Rejects peers whose certificate does not satisfy `condition`, regardless of its issuer. The
    /// condition receives the DER-encoded certificate.
    #[must_use]
    pub fn only_if(mut self, condition: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> Self {
        self.condition = Some(Arc::new(condition));
        self
    }

    /// Restricts the cipher suites to those with the given IANA numbers, which may include TLS 1.2
    /// suites. By default, all TLS 1.3 suites are enabled.
    #[must_use]
    pub fn cipher_suites(mut self, numbers: impl Into<Vec<u16>>) -> Self {
        self.cipher_suites = Some(numbers.into());
        self
    }

    /// Checks that the certificates and keys can be loaded and match each other.
    ///
    /// # Errors
    /// Returns an error that describes why they are unusable.
    pub fn check(&self) -> io::Result<()> {
        self.server_config()?;
        self.client_config().map(drop)
    }

    /// Performs the client side of the TLS handshake with the peer at `address` (`host:port`).
    ///
    /// The `greeting` is sent together with the last handshake message. A separate write could fail
    /// if the peer rejects this replica, and would hide the alert that explains why.
    pub(crate) fn connect(
        &self,
        address: &str,
        mut stream: &Stream,
        greeting: &[u8],
    ) -> Result<Session, Failure> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = self
            .name
            .as_deref()
            .unwrap_or(host)
            .trim_matches(['[', ']']);
        let name = ServerName::try_from(name.to_owned()).map_err(unusable)?;
        let config = self.client_config()?.into();
        let mut connection = ClientConnection::new(config, name).map_err(unusable)?;
        // No limit is needed, because `seal` always drains the buffer.
        connection.set_buffer_limit(None);
        connection.writer().write_all(greeting)?;
        match connection.complete_io(&mut stream) {
            Ok(_) => Ok(Session(connection)),
            Err(error) if is_closed(&error) => Err(Reason::Tls(CLOSED.into()).into()),
            Err(error) => Err(explained(error).into()),
        }
    }

    /// Performs the server side of the TLS handshake, and returns the plaintext view of `stream`.
    pub(crate) fn accept<'a>(
        &self,
        mut stream: &'a Stream,
    ) -> Result<StreamOwned<ServerConnection, &'a Stream>, Failure> {
        let config = self.server_config()?.into();
        let mut connection = ServerConnection::new(config).map_err(unusable)?;
        connection.complete_io(&mut stream).map_err(explained)?;
        Ok(StreamOwned::new(connection, stream))
    }

    fn client_config(&self) -> io::Result<ClientConfig> {
        let (own, key, trust) = self.parsed(self.dialing.as_ref())?;
        let builder = ClientConfig::builder_with_provider(self.provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(trust.in_servers().map_err(unusable)?);
        builder
            .with_client_auth_cert(own, key)
            .map_err(unusable_key)
    }

    fn server_config(&self) -> io::Result<ServerConfig> {
        let (own, key, trust) = self.parsed(None)?;
        let builder = ServerConfig::builder_with_provider(self.provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_client_cert_verifier(trust.in_clients().map_err(unusable)?);
        let mut config = builder.with_single_cert(own, key).map_err(unusable_key)?;
        // Sessions cannot be resumed, because each connection has its own configuration.
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    fn provider(&self) -> Arc<CryptoProvider> {
        if let Some(numbers) = &self.cipher_suites {
            return trust::provider_with(numbers).into();
        }
        let mut provider = trust::provider();
        provider.cipher_suites.retain(|it| it.tls13().is_some());
        provider.into()
    }

    fn revoked(&self) -> io::Result<Vec<CertificateRevocationListDer<'static>>> {
        let Some(path) = &self.revoked else {
            return Ok(Vec::new());
        };
        let list = read(path).map_err(unusable)?;
        if !list.starts_with(b"-----BEGIN") {
            return Ok(vec![list.into()]);
        }
        let lists = CertificateRevocationListDer::pem_slice_iter(&list);
        let lists: Vec<_> = lists.collect::<Result<_, _>>().map_err(unusable)?;
        if lists.is_empty() {
            Err(unusable("the revocation list file contains no CRL"))
        } else {
            Ok(lists)
        }
    }

    /// Loads and parses the certificates. If `other` is given, it replaces the replica's
    /// certificate and key.
    fn parsed(&self, other: Option<&(PathBuf, PathBuf)>) -> io::Result<Parsed> {
        let mut pem = (self.source)().map_err(unusable)?;
        if let Some((own, key)) = other {
            pem.own = read(own).map_err(unusable)?;
            pem.key = read(key).map_err(unusable)?;
        }
        let certificates = |pem: &[u8]| CertificateDer::pem_slice_iter(pem).collect();
        let own: Vec<_> = Result::map_err(certificates(&pem.own), unusable)?;
        let key = PrivateKeyDer::from_pem_slice(&pem.key).map_err(unusable)?;
        let trust = Trust {
            authorities: Result::map_err(certificates(&pem.authorities), unusable)?,
            revoked: self.revoked()?,
            condition: self.condition.clone(),
        };
        Ok((own, key, trust))
    }
}

type Parsed = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>, Trust);

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls")
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let named = |error| io::Error::other(format!("{}: {error}", path.display()));
    fs::read(path).map_err(named)
}

/// The error kind of TLS errors, which [`Failure`] treats as rejections.
const TLS_ERROR: ErrorKind = ErrorKind::InvalidData;

/// A replica without TLS closes the connection without a reply.
const CLOSED: &str = "connection closed by peer; enable TLS on all replicas or on none";

fn is_closed(error: &io::Error) -> bool {
    [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset].contains(&error.kind())
}

fn unusable(error: impl fmt::Display) -> io::Error {
    let text = format!("cannot use this replica's certificates: {error}");
    io::Error::new(TLS_ERROR, text)
}

fn unusable_key(error: Error) -> io::Error {
    let hint = unsupported_hint(&error).unwrap_or_default();
    unusable(format_args!("{error}{hint}"))
}

/// Adds a hint to a TLS error, if one applies.
fn explained(error: io::Error) -> io::Error {
    let error = match error.downcast::<Error>() {
        Ok(error) => error,
        Err(other) => return other,
    };
    let advice = match &error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "; its certificate must be signed by a CA that this replica trusts"
        }
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "; its certificate is not allowed by this replica"
        }
        Error::InvalidCertificate(_) | Error::NoCertificatesPresented => {
            "; replace its certificate"
        }
        Error::AlertReceived(_) => "; see its log for why it rejected this replica's certificate",
        Error::InvalidMessage(_) => "; enable TLS on all replicas or on none",
        _ => "",
    };
    let advice = unsupported_hint(&error).unwrap_or(advice);
    io::Error::new(TLS_ERROR, format!("{error}{advice}"))
}

/// The TLS state of a dialed connection.
#[derive(Debug)]
pub(crate) struct Session(ClientConnection);

impl Session {
    /// Encrypts `bytes`. The results must be sent in call order.
    pub(crate) fn seal(&mut self, bytes: &[u8]) -> Bytes {
        // Each 16 KiB record adds 22 bytes of overhead.
        let mut sealed = Vec::with_capacity(bytes.len() + bytes.len() / 512 + 64);
        let taken = self.0.writer().write_all(bytes);
        taken.expect("buffer should be unlimited");
        while self.0.wants_write() {
            let written = self.0.write_tls(&mut sealed);
            written.expect("writing to a Vec should not fail");
        }
        sealed.into()
    }

    /// Returns a reader for the acceptor's reply, which is the only data that a dialer decrypts.
    pub(crate) fn reader<'a>(&'a mut self, stream: &'a Stream) -> impl Read + 'a {
        Decrypting(&mut self.0, stream)
    }
}

struct Decrypting<'a>(&'a mut ClientConnection, &'a Stream);

impl Read for Decrypting<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // In TLS 1.3, the rejection of a client certificate arrives after the handshake.
        let mut plaintext = rustls::Stream::new(self.0, &mut self.1);
        plaintext.read(buffer).map_err(explained)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::thread;
    use std::time::{Duration, Instant};

    use super::*;

    /// A session updates its keys after several million messages. It must not depend on a response,
    /// because the dialer decrypts nothing after the handshake.
    #[test]
    fn key_update_needs_no_response() {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]);
        let made = made.unwrap();
        let certificates = Certificates {
            own: made.cert.pem().into(),
            key: made.signing_key.serialize_pem().into(),
            authorities: made.cert.pem().into(),
        };
        let tls = Tls::new(move || Ok(certificates.clone()));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let acceptor = thread::spawn({
            let tls = tls.clone();
            move || {
                let (stream, _) = listener.accept().unwrap();
                let stream = Stream::new(stream).unwrap();
                stream.set_deadline(Instant::now() + Duration::from_secs(20));
                let mut channel = tls.accept(&stream).expect("handshake should succeed");
                let mut received = [0; 6];
                channel.read_exact(&mut received[..3]).unwrap();
                channel.write_all(b"!").unwrap();
                channel.read_exact(&mut received[3..]).unwrap();
                received
            }
        });
        let stream = Stream::new(TcpStream::connect(address).unwrap()).unwrap();
        stream.set_deadline(Instant::now() + Duration::from_secs(20));
        let mut session = tls.connect("localhost:1", &stream, b"one").unwrap();
        session.reader(&stream).read_exact(&mut [0]).unwrap();
        session.0.refresh_traffic_keys().unwrap();
        let sealed = session.seal(b"two");
        (&stream).write_all(&sealed).unwrap();
        assert_eq!(&acceptor.join().unwrap(), b"onetwo");
    }
}
