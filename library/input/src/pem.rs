//! Certificates, revocation lists and private keys in PEM files.
//!
//! A PEM parser skips whatever it does not recognize, because the format allows text between the
//! sections. This module therefore checks that each BEGIN marker yields an item.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rustls::RootCertStore;
use rustls::pki_types::pem::{Error as ParseError, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::text::{decode, trim};

/// An error for a file that cannot be read or does not contain the expected items.
#[derive(Debug, thiserror::Error)]
#[error("{} {problem}", path.display())]
pub struct FileError {
    path: PathBuf,
    problem: Problem,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    #[error("is empty")]
    Empty,
    #[error("contains no {0}; expected a PEM file")]
    Missing(&'static str),
    #[error("contains an encrypted key; decrypt it with `openssl pkey`")]
    Encrypted,
    #[error("contains a corrupt PEM section; copy each certificate or key into it again")]
    Corrupt,
    #[error("contains a {0} that cannot be read; check each BEGIN and END line")]
    Skipped(&'static str),
    #[error(
        "contains an invalid certificate (number {0} in the file); copy it again, or remove it"
    )]
    Invalid(usize),
}

/// Reads all certificates in a PEM file.
///
/// # Errors
/// Returns an error if the file cannot be read, has no certificate, or has a corrupt one.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    read(path, |file| {
        let certificates: Vec<CertificateDer<'_>> = file.all("CERTIFICATE", "certificate")?;
        let is_invalid =
            |der: &CertificateDer<'_>| RootCertStore::empty().add(der.clone()).is_err();
        match certificates.iter().position(is_invalid) {
            Some(index) => Err(Problem::Invalid(index + 1)),
            None => Ok(certificates),
        }
    })
}

/// Reads all certificate revocation lists (CRLs) in a PEM file, or the single CRL in a DER file.
///
/// # Errors
/// Returns an error if the file cannot be read, has no CRL, or has a corrupt section.
pub fn revoked(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, FileError> {
    read(path, |file| {
        if file.text.contains("-----BEGIN") {
            file.all("X509 CRL", "revocation list")
        } else {
            Ok(vec![file.bytes.into()])
        }
    })
}

/// Reads the first private key in a PEM file.
///
/// # Errors
/// Returns an error if the file cannot be read, or has no intact and unencrypted key.
pub fn key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    read(path, |file| match PrivateKeyDer::from_pem_slice(file.text.as_bytes()) {
        Ok(key) => Ok(key),
        // The word is in the marker of a PKCS #8 key, and in a header of the older formats.
        Err(_) if file.text.contains("ENCRYPTED") => Err(Problem::Encrypted),
        Err(ParseError::NoItemsFound) => Err(Problem::Missing("private key")),
        Err(_) => Err(Problem::Corrupt),
    })
}

/// Reads the text of a PEM file in its strict form, for another parser.
///
/// # Errors
/// Returns an error if the file cannot be read, or is empty.
pub fn text(path: &Path) -> Result<String, FileError> {
    read(path, |file| Ok(file.text + "\n"))
}

fn read<T>(path: &Path, parse: impl FnOnce(File) -> Result<T, Problem>) -> Result<T, FileError> {
    File::read(path).and_then(parse).map_err(|problem| FileError { path: path.into(), problem })
}

struct File {
    bytes: Vec<u8>,
    /// The decoded bytes, in which each marker starts a line.
    text: String,
}

impl File {
    fn read(path: &Path) -> Result<Self, Problem> {
        let bytes = fs::read(path).map_err(Problem::Unreadable)?;
        let text = align_markers(&decode(&bytes));
        if text.trim().is_empty() {
            return Err(Problem::Empty);
        }
        Ok(Self { bytes, text })
    }

    /// Returns the sections with this `label`, each of which errors call a `noun`.
    fn all<T: PemObject>(&self, label: &str, noun: &'static str) -> Result<Vec<T>, Problem> {
        let sections: Result<Vec<T>, _> = T::pem_slice_iter(self.text.as_bytes()).collect();
        let sections = sections.map_err(|_| Problem::Corrupt)?;
        let is_marker = |line: &&str| {
            line.starts_with("-----BEGIN") && line.contains(label) && !line.contains("REQUEST")
        };
        if self.text.lines().filter(is_marker).count() != sections.len() {
            Err(Problem::Skipped(noun))
        } else if sections.is_empty() {
            Err(Problem::Missing(noun))
        } else {
            Ok(sections)
        }
    }
}

/// Removes indentation and empty lines, and separates the markers of files that lacked a final
/// newline.
fn align_markers(text: &str) -> String {
    let lines: Vec<&str> =
        text.split(['\r', '\n']).map(trim).filter(|line| !line.is_empty()).collect();
    let text = lines.join("\n").replace('\u{feff}', "");
    text.replace("----------BEGIN", "-----\n-----BEGIN")
}
