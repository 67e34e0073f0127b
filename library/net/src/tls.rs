//! Mutual TLS between replicas.
//!
//! A connection carries messages in one direction, so its two sides use different types. The dialer
//! has a [`Session`], which encrypts data written by any of its threads. The acceptor has an
//! [`Accepted`] stream, which a single thread reads like a socket.

use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use std::{fmt, fs};

use bytes::Bytes;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Error, ServerConfig, ServerConnection,
    StreamOwned,
};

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

    /// Creates a client session for the peer at `address` (`host:port`).
    pub(crate) fn dial(&self, address: &str) -> io::Result<Session> {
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
        Ok(Session(connection))
    }

    /// Performs the server side of the TLS handshake. All I/O goes through `socket`, which wraps
    /// `stream`.
    pub(crate) fn accept<S: Read + Write>(
        &self,
        stream: &Stream,
        mut socket: S,
        deadline: Instant,
    ) -> io::Result<Accepted<S>> {
        let config = self.server_config()?.into();
        let mut connection = ServerConnection::new(config).map_err(unusable)?;
        while connection.is_handshaking() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }
            stream.set_read_timeout(left);
            if connection.read_tls(&mut socket)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            let outcome = connection.process_new_packets();
            // After an error, this sends the alert to the dialer.
            while connection.wants_write() {
                connection.write_tls(&mut socket)?;
            }
            outcome.map_err(explained)?;
        }
        Ok(StreamOwned::new(connection, socket))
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

/// The error kind of TLS errors. Sockets never return it.
pub(crate) const TLS_ERROR: ErrorKind = ErrorKind::InvalidData;

fn unusable(error: impl fmt::Display) -> io::Error {
    let text = format!("cannot use this replica's certificates: {error}");
    io::Error::new(TLS_ERROR, text)
}

fn unusable_key(error: Error) -> io::Error {
    let hint = unsupported_hint(&error).unwrap_or_default();
    unusable(format_args!("{error}{hint}"))
}

/// Converts a TLS error to an I/O error, adding a hint if one applies.
fn explained(error: Error) -> io::Error {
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

/// An accepted TLS connection, which is read and written like a socket.
pub(crate) type Accepted<S> = StreamOwned<ServerConnection, S>;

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

    /// Returns a stream for the handshake between the replicas.
    pub(crate) fn over<'a>(&'a mut self, stream: &'a Stream) -> Greeting<'a> {
        let session = &mut self.0;
        Greeting { session, stream }
    }
}

/// A dialed connection during the TLS and replica handshakes. Writes are buffered until the next
/// read, because the TLS handshake must complete first.
pub(crate) struct Greeting<'a> {
    session: &'a mut ClientConnection,
    stream: &'a Stream,
}

impl Write for Greeting<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.session.writer().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Greeting<'_> {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        let outcome = rustls::Stream::new(self.session, &mut self.stream).read(room);
        let has_ended = |error: &io::Error| {
            [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset].contains(&error.kind())
        };
        outcome.map_err(|error| {
            if self.session.is_handshaking() && has_ended(&error) {
                let text = "connection closed by peer; enable TLS on all replicas or on none";
                return io::Error::new(TLS_ERROR, text);
            }
            match error.downcast::<Error>() {
                Ok(error) => explained(error),
                Err(error) => error,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::thread;
    use std::time::Duration;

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
                let deadline = Instant::now() + Duration::from_secs(20);
                let mut channel = tls
                    .accept(&stream, &stream, deadline)
                    .expect("handshake should succeed");
                let mut received = [0; 6];
                channel.read_exact(&mut received[..3]).unwrap();
                channel.write_all(b"!").unwrap();
                channel.read_exact(&mut received[3..]).unwrap();
                received
            }
        });
        let stream = Stream::new(TcpStream::connect(address).unwrap()).unwrap();
        stream.set_read_timeout(Duration::from_secs(20));
        let mut session = tls.dial("localhost:1").unwrap();
        let mut greeting = session.over(&stream);
        greeting.write_all(b"one").unwrap();
        greeting.read_exact(&mut [0]).unwrap();
        session.0.refresh_traffic_keys().unwrap();
        let sealed = session.seal(b"two");
        (&stream).write_all(&sealed).unwrap();
        assert_eq!(&acceptor.join().unwrap(), b"onetwo");
    }
}
