//! The configurations of [`Tls::from_files`](super::Tls::from_files).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft_input::pem;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::provider::provider;

#[derive(Clone)]
pub(super) struct Files {
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub authorities: PathBuf,
}

impl Files {
    pub(super) fn client(&self) -> io::Result<ClientConfig> {
        ClientConfig::builder_with_provider(provider()?)
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .with_root_certificates(self.roots()?)
            .with_client_auth_cert(certificates(&self.certificate)?, self.key()?)
            .map_err(|error| self.unusable_identity(&error))
    }

    pub(super) fn server(&self) -> io::Result<ServerConfig> {
        let provider = provider()?;
        let verifier = WebPkiClientVerifier::builder_with_provider(self.roots()?, provider.clone());
        ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(verifier.build().map_err(io::Error::other)?)
            .with_single_cert(certificates(&self.certificate)?, self.key()?)
            .map_err(|error| self.unusable_identity(&error))
    }

    fn unusable_identity(&self, error: &rustls::Error) -> io::Error {
        let (certificate, key) = (self.certificate.display(), self.key.display());
        io::Error::other(format!("{certificate} with the key {key}: {error}"))
    }

    fn key(&self) -> io::Result<PrivateKeyDer<'static>> {
        pem::key(&self.key).map_err(io::Error::other)
    }

    fn roots(&self) -> io::Result<Arc<RootCertStore>> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&self.authorities)? {
            roots.add(certificate).map_err(io::Error::other)?;
        }
        Ok(roots.into())
    }
}

fn certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    pem::certificates(path).map_err(io::Error::other)
}
