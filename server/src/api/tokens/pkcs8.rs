//! Converts private keys to PKCS #8, the only format that both `jsonwebtoken` and `rcgen` read.

use jsonwebtoken::Algorithm;
use jsonwebtoken::errors::{ErrorKind, Result};
use pem::Pem;
use tokio_rustls::rustls::pki_types::{AlgorithmIdentifier, PrivateKeyDer, alg_id};

/// Converts a private key from PKCS #1, SEC1 or PKCS #8 to PEM-encoded PKCS #8. The key is not
/// validated: a SEC1 key is assumed to be on the curve of `method`.
pub(super) fn to_pkcs8(key: &PrivateKeyDer<'_>, method: Algorithm) -> Result<String> {
    let der = key.secret_der();
    let pkcs8 = match (key, method) {
        (PrivateKeyDer::Pkcs8(_), _) => der.to_vec(),
        (PrivateKeyDer::Pkcs1(_), _) => wrap(alg_id::RSA_ENCRYPTION, der),
        (PrivateKeyDer::Sec1(_), Algorithm::ES256) => wrap(alg_id::ECDSA_P256, der),
        (PrivateKeyDer::Sec1(_), Algorithm::ES384) => wrap(alg_id::ECDSA_P384, der),
        _ => return Err(ErrorKind::InvalidKeyFormat.into()),
    };
    Ok(pem::encode(&Pem::new("PRIVATE KEY", pkcs8)))
}

/// Encodes a `PrivateKeyInfo` (RFC 5208, section 5).
fn wrap(algorithm: AlgorithmIdentifier, key: &[u8]) -> Vec<u8> {
    const VERSION: u8 = 0;
    yasna::construct_der(|writer| {
        writer.write_sequence(|info| {
            info.next().write_u8(VERSION);
            info.next().write_sequence(|fields| fields.next().write_der(&algorithm));
            info.next().write_bytes(key);
        });
    })
}
