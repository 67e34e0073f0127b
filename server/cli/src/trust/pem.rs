//! Reads certificates and keys from PEM files.

use std::fs;
use std::path::{Path, PathBuf};

use tokio_rustls::rustls::pki_types::pem::{Error as PemError, PemObject};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer,
};

/// An error for a file that cannot be read or does not contain the expected items.
#[derive(Debug, thiserror::Error)]
#[error("cannot read a certificate or key from {}: {reason}; expected a PEM file", path.display())]
pub struct FileError {
    path: PathBuf,
    reason: PemError,
}

/// Reads the certificates in a PEM file.
///
/// # Errors
/// Returns an error if the file cannot be read or contains no certificates.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let items = CertificateDer::pem_file_iter(path);
    collect_items(path, items.map_err(|reason| file_error(path, reason))?)
}

/// Collects the items parsed from a file, treating an empty result as an error.
fn collect_items<T>(
    path: &Path,
    found: impl Iterator<Item = Result<T, PemError>>,
) -> Result<Vec<T>, FileError> {
    let items: Result<Vec<_>, _> = found.collect();
    let items = items
        .and_then(|items| if items.is_empty() { Err(PemError::NoItemsFound) } else { Ok(items) });
    items.map_err(|reason| file_error(path, reason))
}

/// Reads certificate revocation lists (CRLs) from a PEM file, or a single CRL from a DER file.
///
/// # Errors
/// Returns an error if the file cannot be read or contains no CRLs.
pub fn revoked(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, FileError> {
    let list = fs::read(path).map_err(|reason| file_error(path, PemError::Io(reason)))?;
    if !list.starts_with(b"-----BEGIN") {
        return Ok(vec![list.into()]);
    }
    let lists = CertificateRevocationListDer::pem_slice_iter(&list);
    collect_items(path, lists)
}

/// Reads the private key in a PEM file.
///
/// # Errors
/// Returns an error if the file cannot be read or contains no key.
pub fn key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    PrivateKeyDer::from_pem_file(path).map_err(|reason| file_error(path, reason))
}

fn file_error(path: &Path, reason: PemError) -> FileError {
    let path = path.into();
    FileError { path, reason }
}
