//! The client ports and what each one serves.

use std::path::Path;

use super::split_list;
use super::urls::{parse, resolve, socket, url_list};
use super::{Address, Certificates, ConfigError, ServeArgs};

/// A client port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientPort {
    /// The flag that configures the port.
    pub flag: &'static str,
    /// The host in the port's URL, or `None` for a Unix domain socket.
    pub host: Option<String>,
    /// The address on which the server listens.
    pub address: Address,
    /// The TLS configuration, if the port accepts TLS.
    pub certificates: Option<Certificates>,
    /// Whether the port accepts plaintext connections.
    pub allows_plaintext: bool,
    /// The services on this port.
    pub services: PortServices,
}

/// The services on a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortServices {
    /// The API and the monitoring endpoints.
    All,
    /// Only gRPC.
    Grpc,
    /// Everything except gRPC.
    Http,
    /// Only the monitoring endpoints.
    Metrics,
    /// The dashboard.
    Dashboard,
}

/// Returns all ports configured by the flags.
pub(super) fn from_args(
    args: &ServeArgs,
    data_dir: &Path,
    cipher_suites: &[u16],
) -> Result<Vec<ClientPort>, ConfigError> {
    let certificates = args.client_certificates.certificates(data_dir, cipher_suites);
    if certificates.is_none() && args.client_certificates.trusted_ca_file.is_some() {
        tracing::warn!(
            "--trusted-ca-file has no effect without --cert-file: TLS is disabled, so clients \
             need no certificate"
        );
    }
    if args.witness && args.listen_dashboard_urls.is_some() {
        return Err(ConfigError::WitnessDashboard);
    }
    let http = &args.listen_client_http_urls;
    let metrics = &args.listen_metrics_urls;
    let services = match http {
        Some(_) => PortServices::Grpc,
        None => PortServices::All,
    };
    let flag = "--listen-client-urls";
    let mut ports = Vec::new();
    for url in url_list(flag, &args.listen_client_urls)? {
        ports.push(client_port(flag, url, services, certificates.as_ref())?);
    }
    for (flag, urls, services) in [
        ("--listen-client-http-urls", http, PortServices::Http),
        ("--listen-metrics-urls", metrics, PortServices::Metrics),
        ("--listen-dashboard-urls", &args.listen_dashboard_urls, PortServices::Dashboard),
    ] {
        for url in urls.iter().flat_map(|list| split_list(list)) {
            ports.push(client_port(flag, url, services, certificates.as_ref())?);
        }
    }
    Ok(merge_duplicates(ports))
}

fn client_port(
    flag: &'static str,
    url: &str,
    services: PortServices,
    certificates: Option<&Certificates>,
) -> Result<ClientPort, ConfigError> {
    let (address, is_tls) = match socket(url) {
        Some((path, is_tls)) => (Address::Unix(path.into()), is_tls),
        None => {
            let parts = parse(flag, url)?;
            (Address::Tcp(resolve(flag, parts.authority)?), parts.is_tls)
        }
    };
    match (is_tls, certificates) {
        (true, None) => {
            return Err(ConfigError::NoCertificate {
                flag,
                url: url.into(),
                wanted: "--cert-file and --key-file, or --auto-tls",
            });
        }
        (false, Some(_)) => {
            let scheme = if socket(url).is_some() { "unixs" } else { "https" };
            tracing::warn!("{flag}: {url} does not use TLS; use {scheme}:// to enable it");
        }
        _ => {}
    }
    let certificates = certificates.filter(|_| is_tls).cloned();
    Ok(ClientPort {
        flag,
        host: parse(flag, url).ok().map(|parts| parts.host().into()),
        address,
        certificates,
        allows_plaintext: !is_tls,
        services,
    })
}

/// Merges URLs that refer to the same port. As in etcd, one port can accept both TLS and plaintext
/// connections.
fn merge_duplicates(urls: Vec<ClientPort>) -> Vec<ClientPort> {
    let mut ports: Vec<ClientPort> = Vec::new();
    for url in urls {
        let is_same =
            |port: &&mut ClientPort| (&port.address, port.services) == (&url.address, url.services);
        match ports.iter_mut().find(is_same) {
            Some(port) => {
                port.allows_plaintext |= url.allows_plaintext;
                port.certificates = port.certificates.take().or(url.certificates);
            }
            None => ports.push(url),
        }
    }
    ports
}
