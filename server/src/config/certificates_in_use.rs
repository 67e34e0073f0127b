//! The certificates that a member uses, across all of its ports.

use std::path::PathBuf;

use littleraft_input::pem;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::{ClientPort, PeerCertificateArgs, auto_tls};

/// The certificates configured by one flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSource {
    /// The flag.
    pub flag: &'static str,
    /// The certificate file. `None` for `--peer-auto-tls`, which generates a certificate for each
    /// connection.
    pub file: Option<PathBuf>,
}

impl CertificateSource {
    /// Returns the certificates that a new connection would use. Returns an empty list if the file
    /// is unreadable, because that error is already reported for each connection.
    pub(crate) fn read(&self) -> Vec<CertificateDer<'static>> {
        match &self.file {
            Some(file) => pem::certificates(file).unwrap_or_default(),
            None => auto_tls::generate()
                .map(|generated| vec![generated.certificate])
                .unwrap_or_default(),
        }
    }
}

/// Returns the certificate sources of the client ports, and of the peer port if it uses TLS.
pub(super) fn sources(
    ports: &[ClientPort],
    peer: Option<&PeerCertificateArgs>,
) -> Vec<CertificateSource> {
    // All client ports share the same certificates.
    let client = ports.iter().find_map(|port| port.certificates.as_ref());
    let mut sources = Vec::new();
    if let Some(client) = client {
        let flag = if client.is_self_signed { "--auto-tls" } else { "--cert-file" };
        sources.extend(in_file(flag, Some(&client.certificate)));
        sources.extend(in_file("--trusted-ca-file", client.trusted.as_ref()));
    }
    sources.extend(peer.into_iter().flat_map(peer_sources));
    sources
}

fn peer_sources(args: &PeerCertificateArgs) -> Vec<CertificateSource> {
    if args.peer_cert_file.is_none() {
        let flag = "--peer-auto-tls";
        return vec![CertificateSource { flag, file: None }];
    }
    let files = [
        ("--peer-cert-file", &args.peer_cert_file),
        ("--peer-client-cert-file", &args.peer_client_cert_file),
        ("--peer-trusted-ca-file", &args.peer_trusted_ca_file),
    ];
    let sources = files.map(|(flag, file)| in_file(flag, file.as_ref()));
    sources.into_iter().flatten().collect()
}

fn in_file(flag: &'static str, file: Option<&PathBuf>) -> Option<CertificateSource> {
    let file = Some(file?.clone());
    Some(CertificateSource { flag, file })
}
