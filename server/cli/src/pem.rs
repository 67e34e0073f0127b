//! Certificates and keys in files.

use std::fs;
use std::path::{Path, PathBuf};

use tokio_rustls::rustls::pki_types::pem::{Error as PemError, PemObject};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer,
};

/// The error of a file that can't be read, or has nothing that is wanted.
#[derive(Debug, thiserror::Error)]
#[error("can't read a certificate or key in {}: {reason}; give a PEM file", path.display())]
pub struct FileError {
    path: PathBuf,
    reason: PemError,
}

/// Returns the certificates in a file.
///
/// # Errors
/// If the file can't be read, or has none.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let all = CertificateDer::pem_file_iter(path);
    all_of(path, all.map_err(|reason| in_file(path, reason))?)
}

/// Returns all that was found in a file. It is an error if that is nothing: the file has something else then.
fn all_of<T>(
    path: &Path,
    found: impl Iterator<Item = Result<T, PemError>>,
) -> Result<Vec<T>, FileError> {
    let all: Result<Vec<_>, _> = found.collect();
    let all = all.and_then(|all| match all.is_empty() {
        true => Err(PemError::NoItemsFound),
        false => Ok(all),
    });
    all.map_err(|reason| in_file(path, reason))
}

/// Returns the lists of revoked certificates in a file, which has PEM text or a single list in DER.
///
/// # Errors
/// If the file can't be read, or has none.
pub fn revoked(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, FileError> {
    let list = fs::read(path).map_err(|reason| in_file(path, PemError::Io(reason)))?;
    if !list.starts_with(b"-----BEGIN") {
        return Ok(vec![list.into()]);
    }
    let lists = CertificateRevocationListDer::pem_slice_iter(&list);
    all_of(path, lists)
}

/// Returns the key in a file.
///
/// # Errors
/// If the file can't be read, or has none.
pub fn key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    PrivateKeyDer::from_pem_file(path).map_err(|reason| in_file(path, reason))
}

fn in_file(path: &Path, reason: PemError) -> FileError {
    let path = path.into();
    FileError { path, reason }
}
