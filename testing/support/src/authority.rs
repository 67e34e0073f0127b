//! A certificate authority for tests.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber,
    date_time_ymd,
};

/// A CA that stores its files in a directory.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: PathBuf,
}

/// A certificate and its key in PEM files.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The path of the certificate.
    pub certificate: PathBuf,
    /// The path of the private key.
    pub key: PathBuf,
    serial_number: SerialNumber,
}

/// A side of a connection.
#[derive(Clone, Copy)]
pub enum Side {
    /// The side that accepts the connection.
    Server,
    /// The side that opens the connection.
    Client,
}

impl Authority {
    /// Creates a CA, and writes its certificate to `dir`.
    pub fn new(dir: &Path) -> Self {
        let mut params = CertificateParams::default();
        let name = dir.display().to_string();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = generate_key();
        let issuer = CertifiedIssuer::self_signed(params, key).expect("signing should succeed");
        fs::create_dir_all(dir).expect("write should succeed");
        fs::write(dir.join("ca.pem"), issuer.pem()).expect("write should succeed");
        let dir = dir.into();
        Self { issuer, dir }
    }

    /// Returns the path of the CA certificate.
    pub fn certificate(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// Returns the CA's own certificate and key.
    pub fn own(&self) -> Issued {
        let key = self.dir.join("ca.key");
        fs::write(&key, self.issuer.key().serialize_pem()).expect("write should succeed");
        Issued { certificate: self.certificate(), key, serial_number: SerialNumber::from(0) }
    }

    /// Writes a CRL that contains the `revoked` certificates and returns its path.
    pub fn revoke(&self, revoked: &[&Issued]) -> PathBuf {
        let revoked = revoked.iter().map(|issued| RevokedCertParams {
            serial_number: issued.serial_number.clone(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2090, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).expect("signing should succeed");
        let path = self.dir.join("revoked.pem");
        let text = list.pem().expect("CRL should encode as PEM");
        fs::write(&path, text).expect("write should succeed");
        path
    }

    /// Issues a certificate for localhost.
    pub fn issue(&self, name: &str) -> Issued {
        self.issue_until(name, 2090)
    }

    /// Issues a server-only or client-only certificate for localhost.
    pub fn issue_for(&self, name: &str, side: Side) -> Issued {
        let purpose = match side {
            Side::Server => ExtendedKeyUsagePurpose::ServerAuth,
            Side::Client => ExtendedKeyUsagePurpose::ClientAuth,
        };
        self.issue_with(name, |params| params.extended_key_usages = vec![purpose])
    }

    /// Issues a certificate for localhost that expires at the start of `year`.
    pub fn issue_until(&self, name: &str, year: i32) -> Issued {
        self.issue_with(name, |params| params.not_after = date_time_ymd(year, 1, 1))
    }

    /// Issues a certificate for localhost after applying `change` to its parameters.
    pub fn issue_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Issued {
        let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        let mut params = CertificateParams::new(hosts).expect("host names should be valid");
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(2090, 1, 1);
        change(&mut params);
        let key = generate_key();
        let serial_number = SerialNumber::from_slice(&key.public_key_raw()[..16]);
        params.serial_number = Some(serial_number.clone());
        let certificate = params.signed_by(&key, &self.issuer);
        let certificate = certificate.expect("signing should succeed").pem();
        let issued = Issued {
            certificate: self.dir.join(format!("{name}.pem")),
            key: self.dir.join(format!("{name}.key")),
            serial_number,
        };
        fs::write(&issued.certificate, certificate).expect("write should succeed");
        fs::write(&issued.key, key.serialize_pem()).expect("write should succeed");
        issued
    }
}

/// Uses the same curve as the guides.
fn generate_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("key generation should succeed")
}
