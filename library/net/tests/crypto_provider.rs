//! This test has its own binary, because a process can install only one default crypto provider.

#![allow(deprecated, reason = "`ring` builds faster than `aws-lc-rs`")]

use littleraft_net::Tls;
use rustls::crypto::{CryptoProvider, ring};

#[test]
fn application_selects_the_provider() {
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let file = concat!(env!("CARGO_TARGET_TMPDIR"), "/crypto-provider.pem");
    std::fs::write(file, own.cert.pem() + &own.signing_key.serialize_pem()).unwrap();
    let tls = Tls::from_files(file, file, file);
    if cfg!(feature = "tls-ring") {
        tls.check().unwrap();
    } else {
        let error = tls.check().unwrap_err().to_string();
        assert!(error.contains("enable the `tls-ring` feature"), "{error}");
    }

    let unusable = CryptoProvider { cipher_suites: Vec::new(), ..ring::default_provider() };
    unusable.install_default().unwrap();
    let error = tls.check().unwrap_err().to_string();
    assert!(error.contains("no usable cipher suites"), "{error}");
}
