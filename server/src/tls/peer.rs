//! TLS on the peer port, with etcd's certificate options.

use std::io;
use std::path::PathBuf;

use littleraft::config::Tls;
use littleraft_cli::trust::{Condition, Trust};
use littleraft_input::pem::{certificates, key, revoked};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};

use super::{LoadError, ServerTls};

/// The TLS settings of the Raft transport. The files are read for each connection, and all checks
/// apply to both incoming and outgoing connections.
#[derive(Clone)]
pub(crate) struct PeerTls {
    /// The certificate chain and private key for incoming connections.
    pub server: (PathBuf, PathBuf),
    /// The certificate chain and private key for outgoing connections. They may differ from
    /// `server`, because many CAs issue a certificate for only one role.
    pub client: (PathBuf, PathBuf),
    /// The CA certificates for verifying peers.
    pub trusted: PathBuf,
    /// The revocation list for peer certificates.
    pub revoked: Option<PathBuf>,
    /// An additional check of peer certificates.
    pub condition: Option<Condition>,
    /// The crypto provider, which determines the TLS versions and cipher suites.
    pub provider: CryptoProvider,
}

impl PeerTls {
    fn client_config(&self) -> Result<ClientConfig, LoadError> {
        let revoked = self.revoked.as_deref().map(revoked);
        let trust = Trust {
            authorities: certificates(&self.trusted)?,
            revoked: revoked.transpose()?.unwrap_or_default(),
            condition: self.condition.clone(),
            server_name: None,
        };
        let path = self.trusted.clone();
        let verifier = trust.server_verifier();
        let verifier = verifier.map_err(|reason| LoadError::Trusted { path, reason })?;
        let (certificate, key_file) = &self.client;
        let config = ClientConfig::builder_with_provider(self.provider.clone().into())
            .with_safe_default_protocol_versions()
            .expect("at least one cipher suite should be enabled")
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_auth_cert(certificates(certificate)?, key(key_file)?);
        let path = certificate.clone();
        config.map_err(|reason| LoadError::Identity { path, reason })
    }

    fn server_config(&self) -> Result<ServerConfig, LoadError> {
        let tls = ServerTls {
            certificate: &self.server.0,
            key: &self.server.1,
            trusted: Some(&self.trusted),
            revoked: self.revoked.as_deref(),
            condition: self.condition.clone(),
            provider: self.provider.clone(),
        };
        tls.load()
    }
}

impl From<PeerTls> for Tls {
    fn from(client: PeerTls) -> Self {
        let server = client.clone();
        Self::new(
            move || client.client_config().map_err(io::Error::other),
            move || server.server_config().map_err(io::Error::other),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use littleraft_cli::trust::provider;
    use littleraft_test_support::{Authority, Issued, Side};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    fn peer(server: &Issued, client: &Issued, authority: &Authority) -> PeerTls {
        PeerTls {
            server: (server.certificate.clone(), server.key.clone()),
            client: (client.certificate.clone(), client.key.clone()),
            trusted: authority.certificate(),
            revoked: None,
            condition: None,
            provider: provider(),
        }
    }

    /// Performs a handshake, and returns the error of the side that rejects the other.
    async fn handshake(dialer: &PeerTls, acceptor: &PeerTls) -> Result<(), String> {
        let (client_io, server_io) = tokio::io::duplex(64 << 10);
        let connector = TlsConnector::from(Arc::new(dialer.client_config().unwrap()));
        let acceptor = TlsAcceptor::from(Arc::new(acceptor.server_config().unwrap()));
        let connecting = connector.connect("localhost".try_into().unwrap(), client_io);
        let (dialed, accepted) = tokio::join!(connecting, acceptor.accept(server_io));
        dialed.and(accepted).map(drop).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn revoked_and_disallowed_peers_are_rejected_in_both_directions() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new(dir.path());
        let [good, revoked_peer, other] =
            ["good", "lost", "other"].map(|name| authority.issue(name));
        let disallowed = certificates(&other.certificate).unwrap().remove(0);
        let strict = PeerTls {
            revoked: Some(authority.revoke(&[&revoked_peer])),
            condition: Some(Arc::new(move |der| *der != *disallowed)),
            ..peer(&good, &good, &authority)
        };
        assert_eq!(handshake(&strict, &strict).await, Ok(()));
        for (bad, reason) in [(revoked_peer, "Revoked"), (other, "ApplicationVerificationFailure")]
        {
            let bad = peer(&bad, &bad, &authority);
            for (dialer, acceptor) in [(&strict, &bad), (&bad, &strict)] {
                let error = handshake(dialer, acceptor).await.unwrap_err();
                assert!(error.contains(reason), "{error}");
            }
        }
    }

    #[tokio::test]
    async fn separate_client_and_server_certificates_work() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new(dir.path());
        let server = authority.issue_for("server", Side::Server);
        let client = authority.issue_for("client", Side::Client);
        let separate = peer(&server, &client, &authority);
        assert_eq!(handshake(&separate, &separate).await, Ok(()));
        let only_server = peer(&server, &server, &authority);
        assert!(handshake(&only_server, &separate).await.is_err());
    }

    #[test]
    fn revocation_file_without_crl_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new(dir.path());
        let issued = authority.issue("own");
        let wrong = PeerTls {
            revoked: Some(authority.certificate()),
            ..peer(&issued, &issued, &authority)
        };
        assert!(matches!(wrong.client_config(), Err(LoadError::File(_))));
        assert!(matches!(wrong.server_config(), Err(LoadError::File(_))));
    }
}
