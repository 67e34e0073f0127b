//! The configurations of [`Tls::from_secrets`](super::Tls::from_secrets).
//!
//! Each secret yields an Ed25519 key. Both sides present its public key instead of a certificate
//! (RFC 7250), and TLS 1.3 proves that they have the private one. The dialer names its key in the
//! ALPN extension, and the acceptor presents the same one, so that they need only one secret in
//! common.

use std::io;
use std::path::Path;
use std::sync::Arc;

use littleraft_input::{read_secret_file, trim};
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, CipherSuite, ClientConfig, DigitallySignedStruct, DistinguishedName, Error,
    ServerConfig, SignatureScheme,
};

use super::provider::provider;

/// An eavesdropper sees the name of a key, and can test guesses against it offline.
const SECRET_BYTES_MIN: usize = 32;
/// The `info` of HKDF, which separates these keys from other uses of a secret.
const LABEL: &[u8] = b"Little Raft TLS key 1";
/// The PKCS #8 encoding of an Ed25519 key, up to its seed (RFC 8410 §7).
const KEY_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// A key's name is this many bytes from the end of its public key.
const NAME_BYTES: usize = 8;

/// A valid list of secrets, or the reason why it is invalid.
#[derive(Clone)]
pub(super) struct Secrets(Result<Vec<String>, String>);

impl Secrets {
    pub(super) fn new(secrets: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let secrets = secrets.into_iter().map(|secret| trim(secret.as_ref()).to_owned());
        let secrets: Vec<_> = secrets.filter(|secret| !secret.is_empty()).collect();
        if secrets.is_empty() || !secrets.iter().all(|secret| is_valid(secret)) {
            return Self(Err(format!(
                "a secret needs at least {SECRET_BYTES_MIN} random ASCII characters, without \
                 spaces; create one with `openssl rand -hex 32`"
            )));
        }
        Self(Ok(secrets))
    }

    pub(super) fn read(path: &Path) -> Self {
        let in_file =
            |reason| format!("each line of {} must be a secret; {reason}", path.display());
        let lines = read_secret_file(path, "secret").map_err(|error| error.to_string());
        Self(lines.and_then(|lines| Self::new(lines).0.map_err(in_file)))
    }

    pub(super) fn client(&self) -> io::Result<ClientConfig> {
        let mut keys = self.keys()?;
        keys.keys.truncate(1);
        let own = Arc::clone(&keys.keys[0]);
        let name = name_of(&own).to_vec();
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&keys.provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(keys))
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(own)));
        config.alpn_protocols = vec![name];
        Ok(config)
    }

    pub(super) fn server(&self) -> io::Result<ServerConfig> {
        let keys = Arc::new(self.keys()?);
        Ok(ServerConfig::builder_with_provider(Arc::clone(&keys.provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(keys.clone())
            .with_cert_resolver(keys))
    }

    /// Derives the keys for each connection, because the provider may be installed after `new`.
    fn keys(&self) -> io::Result<Keys> {
        let secrets = self.0.as_ref().map_err(|reason| io::Error::other(reason.clone()))?;
        let provider = provider()?;
        let keys = secrets.iter().map(|secret| derive(&provider, secret));
        Ok(Keys { keys: keys.collect::<Result<_, _>>().map_err(io::Error::other)?, provider })
    }
}

pub(super) fn is_valid(secret: &str) -> bool {
    secret.len() >= SECRET_BYTES_MIN && secret.bytes().all(|byte| byte.is_ascii_graphic())
}

fn derive(provider: &CryptoProvider, secret: &str) -> Result<Arc<CertifiedKey>, Error> {
    let missing = || Error::General("the crypto provider lacks HKDF-SHA256 or Ed25519".into());
    let mut suites = provider.cipher_suites.iter();
    let suite = suites.find(|suite| suite.suite() == CipherSuite::TLS13_AES_128_GCM_SHA256);
    let hkdf = suite.and_then(|suite| suite.tls13()).ok_or_else(missing)?.hkdf_provider;
    let seed = hkdf.extract_from_secret(None, secret.as_bytes()).expand_block(&[LABEL]);
    let encoded = PrivateKeyDer::Pkcs8([KEY_PREFIX, seed.as_ref()].concat().into());
    let key = provider.key_provider.load_private_key(encoded)?;
    let public = key.public_key().ok_or_else(missing)?.to_vec();
    Ok(Arc::new(CertifiedKey::new(vec![public.into()], key)))
}

fn name_of(key: &CertifiedKey) -> &[u8] {
    let public = &key.cert[0];
    &public[public.len() - NAME_BYTES..]
}

/// The keys that one side of a connection presents and accepts.
#[derive(Debug)]
struct Keys {
    keys: Vec<Arc<CertifiedKey>>,
    provider: Arc<CryptoProvider>,
}

impl Keys {
    fn check(&self, public: &CertificateDer<'_>) -> Result<(), Error> {
        if self.keys.iter().any(|key| key.cert[0] == *public) {
            Ok(())
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.alpn()?.next()?;
        self.keys.iter().find(|key| name_of(key) == name).cloned()
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }
}

/// The methods that the two verifier traits have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("TLS 1.2 is disabled".into()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            public: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.provider.signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &public[..].into(), signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Keys {
    fn verify_server_cert(
        &self,
        public: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(public).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Keys {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        public: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(public).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}

#[cfg(test)]
#[cfg(feature = "tls-ring")]
mod tests {
    use rustls::{ClientConnection, Connection, ServerConnection};

    use super::*;

    const SECRET: &str = "4f1c09d2a6b87e35f0c1d94b7a2e6c58";

    fn key(secret: &str) -> Arc<CertifiedKey> {
        derive(&provider().unwrap(), secret).unwrap()
    }

    /// Returns a key that knows only the public half of [`SECRET`]'s, and one that knows nothing.
    fn impostors() -> [Arc<CertifiedKey>; 2] {
        let other = key("another secret");
        [CertifiedKey::new(key(SECRET).cert.clone(), other.key.clone()).into(), other]
    }

    fn handshake(client: ClientConfig, server: ServerConfig) -> Result<(), Error> {
        let client = ClientConnection::new(client.into(), "peer".try_into().unwrap())?;
        let mut sides: [Connection; 2] =
            [client.into(), ServerConnection::new(server.into())?.into()];
        while sides.iter().any(|side| side.is_handshaking()) {
            let mut bytes = Vec::new();
            while sides[0].write_tls(&mut bytes).unwrap() > 0 {}
            sides[1].read_tls(&mut &bytes[..]).unwrap();
            sides[1].process_new_packets()?;
            sides.reverse();
        }
        Ok(())
    }

    /// Releases with different keys could not connect. OpenSSL has computed the expected one.
    #[test]
    fn key_of_a_secret_never_changes() {
        let public: String = key(SECRET).cert[0].iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            &public[24..],
            "526c01df8d8a1d1ec9fcfa2514ef7e2acacb3a03edcdbeda27fc224c4874aee6"
        );
    }

    #[test]
    fn dialer_must_have_the_private_key() {
        let secrets = Secrets::new([SECRET]);
        assert_eq!(handshake(secrets.client().unwrap(), secrets.server().unwrap()), Ok(()));
        for impostor in impostors() {
            let mut client = secrets.client().unwrap();
            client.client_auth_cert_resolver =
                Arc::new(AlwaysResolvesClientRawPublicKeys::new(impostor));
            let result = handshake(client, secrets.server().unwrap());
            assert!(matches!(result, Err(Error::InvalidCertificate(_))), "{result:?}");
        }
    }

    #[test]
    fn acceptor_must_have_the_private_key() {
        let secrets = Secrets::new([SECRET]);
        for impostor in impostors() {
            let mut server = secrets.server().unwrap();
            server.cert_resolver =
                Arc::new(rustls::server::AlwaysResolvesServerRawPublicKeys::new(impostor));
            let result = handshake(secrets.client().unwrap(), server);
            assert!(matches!(result, Err(Error::InvalidCertificate(_))), "{result:?}");
        }
    }
}
