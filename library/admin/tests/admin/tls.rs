//! Client certificates.

use std::fs;
use std::sync::Arc;

use littleraft::config::Tls;
use littleraft_admin::{Admin, ServeError};
use littleraft_test_support::Authority;
use tempfile::TempDir;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::auth::{Mount, Phase, Service};
use crate::fixture::machines::Counter;
use crate::fixture::{Hosts, Node, admin, assert_contains, listen};
use crate::metrics::value;

/// The files of a trusted and of a foreign CA, and of one certificate that each has issued.
struct Certificates(TempDir);

impl Certificates {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        for name in ["trusted", "foreign"] {
            let authority = Authority::new(&dir.path().join(format!("{name}-files")));
            let own = authority.issue(name);
            let pem = [own.certificate, own.key].map(|file| fs::read(file).unwrap());
            let path = dir.path().join(name);
            fs::copy(authority.certificate(), path.with_extension("ca")).unwrap();
            fs::write(path, pem.concat()).unwrap();
        }
        Self(dir)
    }

    /// Presents the certificate of the CA `name`, and trusts only the trusted CA.
    fn tls(&self, name: &str) -> Tls {
        let own = self.0.path().join(name);
        Tls::from_files(&own, &own, self.0.path().join("trusted.ca"))
    }

    fn client(&self, name: &str) -> ClientConfig {
        self.tls(name).client_config().unwrap()
    }

    fn roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        let authority = CertificateDer::from_pem_file(self.0.path().join("trusted.ca"));
        roots.add(authority.unwrap()).unwrap();
        roots.into()
    }

    fn anonymous_client(&self) -> ClientConfig {
        let provider = self.client("trusted").crypto_provider().clone();
        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let builder = builder.with_root_certificates(self.roots());
        builder.with_no_client_auth()
    }

    /// Returns settings whose handshake also succeeds without a client certificate.
    fn optional_tls(&self) -> Tls {
        let client = self.client("trusted");
        let provider = client.crypto_provider().clone();
        let verifier = WebPkiClientVerifier::builder_with_provider(self.roots(), provider.clone());
        let verifier = verifier.allow_unauthenticated().build().unwrap();
        let own = self.0.path().join("trusted");
        let chain = vec![CertificateDer::from_pem_file(&own).unwrap()];
        let server = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, PrivateKeyDer::from_pem_file(&own).unwrap())
            .unwrap();
        Tls::new(move || Ok(client.clone()), move || Ok(server.clone()))
    }
}

#[test]
fn certificate_is_required() {
    let files = Certificates::new();
    for phase in [Phase::Running, Phase::Joining] {
        let service = Service::start(Admin::new().tls(files.tls("trusted")), Mount::OwnPort, phase);
        let client = |tls| service.client().with_tls(tls);
        service.assert_rejects(&service.client(), Some(401));
        service.assert_rejects(&client(files.anonymous_client()), None);
        service.assert_rejects(&client(files.client("foreign")), None);
        service.assert_serves_probes(&service.client());
        service.assert_accepts(&client(files.client("trusted")));
    }
}

#[test]
fn token_and_certificate_are_both_required() {
    let files = Certificates::new();
    for phase in [Phase::Running, Phase::Joining] {
        let service = Service::start(admin().tls(files.tls("trusted")), Mount::OwnPort, phase);
        let with_token = || service.client().with_token();
        service.assert_rejects(&with_token(), Some(401));
        service.assert_rejects(&with_token().with_tls(files.anonymous_client()), None);
        service.assert_rejects(&with_token().with_tls(files.client("foreign")), None);
        let trusted = service.client().with_tls(files.client("trusted"));
        service.assert_rejects(&trusted, Some(401));
        let wrong = trusted.clone().with_authorization("Bearer wrong");
        service.assert_rejects(&wrong, Some(401));
        service.assert_serves_probes(&service.client());
        service.assert_accepts(&trusted.with_token());
    }
}

#[test]
fn anonymous_tls_client_needs_a_configured_token() {
    let files = Certificates::new();
    for phase in [Phase::Running, Phase::Joining] {
        let service = Service::start(Admin::new().tls(files.optional_tls()), Mount::OwnPort, phase);
        let anonymous = service.client().with_tls(files.anonymous_client());
        service.assert_serves_probes(&anonymous);
        service.assert_rejects(&anonymous.with_token(), Some(401));
        service.assert_accepts(&service.client().with_tls(files.client("trusted")));

        let service = Service::start(admin().tls(files.optional_tls()), Mount::OwnPort, phase);
        let anonymous = service.client().with_tls(files.anonymous_client());
        service.assert_rejects(&anonymous, Some(401));
        service.assert_accepts(&anonymous.with_token());
    }
}

#[test]
fn router_rejects_tls() {
    let files = Certificates::new();
    let hosts = Hosts::new();
    for admin in [Admin::new(), admin()] {
        let attached = admin.tls(files.tls("trusted")).attach(hosts.initial::<Counter>(1, 1));
        assert_contains(&attached.err().unwrap().to_string(), "cannot apply `tls`");
    }
}

#[test]
fn unusable_certificate_prevents_the_start() {
    let files = Certificates::new();
    let hosts = Hosts::new();
    let admin = admin().tls(files.tls("missing"));
    let served = admin.serve_on(hosts.initial::<Counter>(1, 1), listen().0);
    assert!(matches!(served, Err(ServeError::Io(_))));
}

#[test]
fn command_presents_its_certificate_and_verifies_the_replica() {
    let files = Certificates::new();
    let service = Service::start(admin().tls(files.tls("trusted")), Mount::OwnPort, Phase::Running);
    let hosts = &service.hosts;
    let node = &service.node;
    for name in ["trusted", "trusted.ca", "foreign", "foreign.ca"] {
        fs::copy(files.0.path().join(name), hosts.path(name)).unwrap();
    }
    let run = |command, own, authority| {
        let own = format!("--peer-cert-file {own} --peer-key-file {own}");
        let authority = format!("--peer-trusted-ca-file {authority}.ca");
        hosts.run_at(node, &format!("{command} {own} {authority}"))
    };
    assert_contains(&run("member list", "trusted", "trusted").text(), "voter");
    assert_contains(&run("backup file", "trusted", "trusted").text(), "saved");
    run("member list", "foreign", "trusted").assert_fails("no replica has returned");
    run("member list", "trusted", "foreign").assert_fails("invalid peer certificate");
    let flags =
        "--peer-cert-file trusted --peer-key-file trusted --peer-trusted-ca-file trusted.ca";
    hosts.run(&format!("member list --endpoints https://{} {flags}", node.endpoint)).text();
    let plain = hosts.run_at(node, "member list");
    plain.assert_fails("needs TLS and a client certificate");
}

#[test]
fn scheme_that_contradicts_the_flags_is_rejected_before_any_connection() {
    let files = Certificates::new();
    let hosts = Hosts::new();
    fs::copy(files.0.path().join("trusted"), hosts.path("own")).unwrap();
    let node = Node::<Counter>::start(hosts.initial(1, 1));
    let (listener, address) = listen();
    listener.set_nonblocking(true).unwrap();
    let tls = " --peer-cert-file own --peer-key-file own --peer-trusted-ca-file own";
    for (scheme, flags, reason) in [
        ("https", "", "set --peer-cert-file"),
        ("HTTPS", "", "set --peer-cert-file"),
        ("tls", "", "scheme"),
        ("http", tls, "TLS flags"),
    ] {
        let endpoints = format!("{scheme}://{},{address}", node.endpoint);
        let outcome = hosts.run(&format!("status --endpoints {endpoints}{flags}"));
        assert!(listener.accept().is_err(), "{scheme}");
        outcome.assert_fails(reason);
    }
}

#[test]
fn expiry_metric_follows_the_certificate_file() {
    let hosts = Hosts::new();
    let authority = Authority::new(&hosts.path("certificates"));
    let own = authority.issue_until("own", 2080);
    let admin = admin().tls(Tls::from_files(&own.certificate, &own.key, authority.certificate()));
    let node = Node::<Counter>::start_with(hosts.initial(1, 1), admin);
    let expiry = || value(&node, r#"certificate_expiry_timestamp_seconds{name="admin"}"#);
    assert_eq!(expiry(), 3_471_292_800.0);

    // A chain expires with its first certificate.
    let expired = fs::read(authority.issue_until("intermediate", 2020).certificate).unwrap();
    fs::write(&own.certificate, [fs::read(&own.certificate).unwrap(), expired].concat()).unwrap();
    assert_eq!(expiry(), 1_577_836_800.0);
    fs::remove_file(&own.certificate).unwrap();
    assert_eq!(expiry(), 0.0);
}
