//! This test has its own binary, because a process can install only one default crypto provider.

#![allow(deprecated, reason = "`ring` builds faster than `aws-lc-rs`")]

use littleraft_archive::Archive;
use rustls::crypto::ring;

#[test]
fn cloud_store_needs_a_provider() {
    if !cfg!(feature = "tls-ring") {
        let error = Archive::open("s3://bucket").unwrap_err().to_string();
        assert!(error.contains("enable the `tls-ring` feature"), "{error}");
        ring::default_provider().install_default().unwrap();
    }
    Archive::open("s3://bucket").unwrap();
}
