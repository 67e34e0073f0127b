//! TLS between replicas. Each side of a connection shows a certificate, and checks the other's.
//!
//! A connection carries messages in one direction, so its two sides need different things. The dialer has a [`Session`], which
//! encrypts what any of its threads writes. The acceptor has an [`Accepted`], which its one thread reads like a socket.

use std::fmt;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Error, ServerConfig, ServerConnection,
    Stream, StreamOwned,
};

use crate::trust::{self, Condition, Trust};

/// The certificates with which replicas prove to each other that they belong together. Whoever has one that is signed by the
/// same authority can speak as any member.
///
/// They are asked for at each new connection. So they can be exchanged while a replica runs; connections that exist stay.
#[derive(Clone)]
pub struct Tls {
    source: Arc<dyn Fn() -> io::Result<Certificates> + Send + Sync>,
    /// The certificate and key for connections that this replica begins, if they are others.
    dialing: Option<(PathBuf, PathBuf)>,
    name: Option<String>,
    revoked: Option<PathBuf>,
    condition: Option<Condition>,
    cipher_suites: Option<Vec<u16>>,
}

/// The certificates of one replica, as PEM text.
#[derive(Clone)]
pub struct Certificates {
    /// The replica's own certificate, followed by those between it and its authority. It must be valid for the host at which
    /// peers reach the replica.
    pub own: Vec<u8>,
    /// The key of the replica's own certificate.
    pub key: Vec<u8>,
    /// The certificates of the authorities that may have signed those of peers.
    pub authorities: Vec<u8>,
}

impl Tls {
    /// Takes the certificates from `source` at each new connection.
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

    /// Reads the certificates from PEM files at each new connection: the replica's own certificate, its key, and the
    /// certificates of the authorities that may have signed those of peers.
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

    /// Shows peers another certificate on the connections that this replica begins. Many authorities sign a certificate either for
    /// servers or for clients, and a replica is both. The certificate and its key are read from PEM files at each such connection.
    #[must_use]
    pub fn dial_with(self, own: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        let dialing = Some((own.into(), key.into()));
        Self { dialing, ..self }
    }

    /// Expects this host name in the certificates of all peers, wherever they are reached.
    #[must_use]
    pub fn for_name(self, name: &str) -> Self {
        let name = Some(name.into());
        Self { name, ..self }
    }

    /// Refuses peers whose certificate is in this list of revoked ones. The file is read at each new connection. The list must
    /// be signed by the authority of these certificates.
    #[must_use]
    pub fn refuse_revoked(self, list: impl Into<PathBuf>) -> Self {
        let revoked = Some(list.into());
        Self { revoked, ..self }
    }

    /// Refuses peers whose certificate doesn't fulfil `condition`, whoever has signed it. The condition gets the certificate in DER.
    #[must_use]
    pub fn only_if(mut self, condition: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> Self {
        self.condition = Some(Arc::new(condition));
        self
    }

    /// Uses only these cipher suites, by their numbers at IANA. They may be of TLS 1.2, too. By default, all of TLS 1.3 are used.
    #[must_use]
    pub fn cipher_suites(mut self, numbers: impl Into<Vec<u16>>) -> Self {
        self.cipher_suites = Some(numbers.into());
        self
    }

    /// Checks that the certificates can be read, and fit each other.
    ///
    /// # Errors
    /// If they can't be used; the text says why.
    pub fn check(&self) -> io::Result<()> {
        self.server_config()?;
        self.client_config().map(drop)
    }

    /// Begins a connection to a peer at `address`, a `host:port`.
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
        // `seal` empties the buffer each time.
        connection.set_buffer_limit(None);
        Ok(Session(connection))
    }

    /// Does the TLS handshake with a dialer. All bytes go through `socket`, which reads and writes `stream`.
    pub(crate) fn accept<S: Read + Write>(
        &self,
        stream: &TcpStream,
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
            stream.set_read_timeout(Some(left))?;
            if connection.read_tls(&mut socket)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            let outcome = connection.process_new_packets();
            // After an error, this tells the dialer what was wrong.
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
        builder.with_client_auth_cert(own, key).map_err(unusable)
    }

    fn server_config(&self) -> io::Result<ServerConfig> {
        let (own, key, trust) = self.parsed(None)?;
        let builder = ServerConfig::builder_with_provider(self.provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_client_cert_verifier(trust.in_clients().map_err(unusable)?);
        let mut config = builder.with_single_cert(own, key).map_err(unusable)?;
        // A dialer takes any byte after the handshake for the end of the connection.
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
            Err(unusable("the file of revoked ones has no list of them"))
        } else {
            Ok(lists)
        }
    }

    /// Returns the certificates, with `other` in place of the replica's own one.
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

/// The errors of TLS have this kind, which no socket gives.
pub(crate) const TLS_ERROR: ErrorKind = ErrorKind::InvalidData;

fn unusable(error: impl fmt::Display) -> io::Error {
    let text = format!("this replica's own certificates can't be used: {error}");
    io::Error::new(TLS_ERROR, text)
}

/// Adds what to do, as far as that is known.
fn explained(error: Error) -> io::Error {
    let advice = match &error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "; its certificate must be signed by an authority that this replica knows"
        }
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "; its certificate is not among those that this replica allows"
        }
        Error::InvalidCertificate(_) | Error::NoCertificatesPresented => {
            "; give it another certificate"
        }
        Error::AlertReceived(_) => "; its log says why it refuses this replica's certificate",
        Error::InvalidMessage(_) => "; either all replicas speak TLS, or none",
        _ => "",
    };
    io::Error::new(TLS_ERROR, format!("{error}{advice}"))
}

/// A connection that was accepted. It can be read and written like a socket.
pub(crate) type Accepted<S> = StreamOwned<ServerConnection, S>;

/// The TLS side of a dialed connection.
#[derive(Debug)]
pub(crate) struct Session(ClientConnection);

impl Session {
    /// Encrypts bytes. The results must be sent in the order of the calls.
    pub(crate) fn seal(&mut self, bytes: &[u8]) -> Bytes {
        // Each record of 16 KiB has 22 bytes more.
        let mut sealed = Vec::with_capacity(bytes.len() + bytes.len() / 512 + 64);
        let taken = self.0.writer().write_all(bytes);
        taken.expect("the buffer has no limit");
        while self.0.wants_write() {
            let written = self.0.write_tls(&mut sealed);
            written.expect("memory takes everything");
        }
        sealed.into()
    }

    /// Returns the connection for the handshake between the replicas.
    pub(crate) fn over<'a>(&'a mut self, stream: &'a TcpStream) -> Greeting<'a> {
        let session = &mut self.0;
        Greeting { session, stream }
    }
}

/// A dialed connection during its handshakes. What is written leaves with the next read: TLS has its own handshake first.
pub(crate) struct Greeting<'a> {
    session: &'a mut ClientConnection,
    stream: &'a TcpStream,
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
        let outcome = Stream::new(self.session, &mut self.stream).read(room);
        let has_ended = |error: &io::Error| {
            [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset].contains(&error.kind())
        };
        outcome.map_err(|error| {
            if self.session.is_handshaking() && has_ended(&error) {
                let text = "it ended the TLS handshake; either all replicas speak TLS, or none";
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
    use std::net::TcpListener;
    use std::thread;
    use std::time::Duration;

    use super::*;

    /// After some million messages, a session takes new keys. The dialer would take an answer for the end of the connection.
    #[test]
    fn new_keys_need_no_answer() {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]);
        let made = made.expect("it can be made");
        let certificates = Certificates {
            own: made.cert.pem().into(),
            key: made.signing_key.serialize_pem().into(),
            authorities: made.cert.pem().into(),
        };
        let tls = Tls::new(move || Ok(certificates.clone()));
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let acceptor = thread::spawn({
            let tls = tls.clone();
            move || {
                let (stream, _) = listener.accept().expect("somebody dials");
                let deadline = Instant::now() + Duration::from_secs(20);
                let mut channel = tls
                    .accept(&stream, &stream, deadline)
                    .expect("it is trusted");
                let mut heard = [0; 6];
                channel.read_exact(&mut heard[..3]).expect("it speaks");
                channel.write_all(b"!").expect("it listens");
                channel.read_exact(&mut heard[3..]).expect("it goes on");
                drop(channel);
                (heard, stream)
            }
        });
        let mut stream = TcpStream::connect(address).expect("it listens");
        let mut session = tls.dial("localhost:1").expect("it begins");
        let mut greeting = session.over(&stream);
        greeting.write_all(b"one").expect("it is kept");
        greeting.read_exact(&mut [0]).expect("it is answered");
        session.0.refresh_traffic_keys().expect("they can be new");
        let sealed = session.seal(b"two");
        stream.write_all(&sealed).expect("it listens");
        let (heard, _open) = acceptor.join().expect("no panic");
        assert_eq!(&heard, b"onetwo");
        stream.set_nonblocking(true).expect("it can be set");
        let answer = stream.read(&mut [0]).expect_err("there is none");
        assert_eq!(answer.kind(), ErrorKind::WouldBlock);
    }
}
