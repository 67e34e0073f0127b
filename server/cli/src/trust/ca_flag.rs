//! Support for end-entity certificates with `CA:TRUE`, which `openssl req -x509` generates by
//! default and Go accepts.
//!
//! rustls rejects such certificates and has no option to allow them, so it is given a copy with
//! `CA:FALSE`. It checks the chain, validity period, names, key usage and revocation on that copy.
//! Only the signature is verified against the original flag. A certificate can thus lose the
//! permission to sign other certificates, but never gain it.

use std::sync::{Arc, LazyLock};

use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

const BOOLEAN: u8 = 0x01;
const OCTET_STRING: u8 = 0x04;
const OBJECT_IDENTIFIER: u8 = 0x06;
const SEQUENCE: u8 = 0x30;
/// The tag of a certificate's extensions field.
const EXTENSIONS: u8 = 0xa3;
/// The OID of the basic constraints extension (2.5.29.19), which contains the CA flag.
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
const TRUE: u8 = 0xff;
const FALSE: u8 = 0;

/// Returns the certificate with `CA:TRUE` replaced by `CA:FALSE`. Other certificates are returned
/// unchanged.
pub(super) fn cleared(certificate: &[u8]) -> CertificateDer<'_> {
    let flag = content(certificate, SEQUENCE).and_then(flag);
    match flag.filter(|byte| **byte == TRUE) {
        Some(flag) => replaced(certificate, flag, FALSE).into(),
        None => certificate.into(),
    }
}

/// Returns a crypto provider that also accepts a certificate's signature for its [`cleared`] copy.
pub(super) fn provider() -> Arc<CryptoProvider> {
    static ALL: LazyLock<Vec<Algorithm>> = LazyLock::new(|| {
        let defaults = super::provider().signature_verification_algorithms.all;
        defaults.iter().map(|algorithm| Algorithm(*algorithm)).collect()
    });
    static REFERENCES: LazyLock<Vec<&dyn SignatureVerificationAlgorithm>> =
        LazyLock::new(|| ALL.iter().map(|algorithm| algorithm as _).collect());
    let mut provider = super::provider();
    provider.signature_verification_algorithms.all = &REFERENCES;
    provider.into()
}

#[derive(Debug)]
struct Algorithm(&'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for Algorithm {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let verify = |message: &[u8]| self.0.verify_signature(public_key, message, signature);
        verify(message).or_else(|invalid| {
            let flag = flag(message).filter(|byte| **byte == FALSE).ok_or(invalid)?;
            verify(&replaced(message, flag, TRUE))
        })
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}

/// Returns the CA flag byte of the `TBSCertificate` at the start of `signed` (RFC 5280, sections
/// 4.1 and 4.2.1.9).
fn flag(signed: &[u8]) -> Option<&u8> {
    let extensions = content(content(content(signed, SEQUENCE)?, EXTENSIONS)?, SEQUENCE)?;
    let mut extensions = values(extensions).map(|(_, extension)| extension);
    let found =
        extensions.find(|der| content(der, OBJECT_IDENTIFIER) == Some(BASIC_CONSTRAINTS))?;
    content(content(content(found, OCTET_STRING)?, SEQUENCE)?, BOOLEAN)?.first()
}

/// Returns a copy of `bytes` with `target`, which must point into `bytes`, set to `value`.
fn replaced(bytes: &[u8], target: &u8, value: u8) -> Vec<u8> {
    let replace = |byte: &u8| {
        if std::ptr::eq(byte, target) { value } else { *byte }
    };
    bytes.iter().map(replace).collect()
}

/// Returns the content of the first value with this tag.
fn content(der: &[u8], tag: u8) -> Option<&[u8]> {
    values(der).find_map(|(found, content)| (found == tag).then_some(content))
}

/// Iterates over the tags and contents of consecutive DER values, stopping at the first that cannot
/// be parsed. Lengths are limited to 64 KiB, because TLS certificates are never larger.
fn values(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, length, rest) = match der {
            [tag, length @ 0..=0x7f, rest @ ..] | [tag, 0x81, length, rest @ ..] => {
                (*tag, u16::from(*length), rest)
            }
            [tag, 0x82, high, low, rest @ ..] => (*tag, u16::from_be_bytes([*high, *low]), rest),
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length.into())?;
        der = rest;
        Some((tag, content))
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
    use tokio_rustls::rustls::pki_types::UnixTime;

    use super::*;
    use crate::trust::Trust;

    fn params(name: &str, is_ca: IsCa) -> (CertificateParams, KeyPair) {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.is_ca = is_ca;
        (params, KeyPair::generate().unwrap())
    }

    fn authority() -> CertifiedIssuer<'static, KeyPair> {
        let (params, key) = params("ca", IsCa::Ca(BasicConstraints::Unconstrained));
        CertifiedIssuer::self_signed(params, key).unwrap()
    }

    fn is_accepted(
        ca: &CertificateDer<'static>,
        end_entity: &[u8],
        intermediates: &[&[u8]],
    ) -> bool {
        let trust = Trust { authorities: vec![ca.clone()], ..Trust::default() };
        let intermediates: Vec<_> = intermediates.iter().map(|der| (*der).into()).collect();
        let verifier = trust.client_verifier().unwrap();
        let verified =
            verifier.verify_client_cert(&end_entity.into(), &intermediates, UnixTime::now());
        verified.is_ok()
    }

    #[test]
    fn only_ca_flag_may_differ_from_signed_data() {
        let ca = authority();
        let (params, key) = params("client", IsCa::Ca(BasicConstraints::Constrained(0)));
        let end_entity = params.signed_by(&key, &ca).unwrap();
        assert!(is_accepted(ca.der(), end_entity.der(), &[]));
        for index in 0..end_entity.der().len() {
            let mut changed = end_entity.der().to_vec();
            changed[index] ^= 0xff;
            let is_flag = changed[..] == cleared(end_entity.der())[..];
            assert_eq!(is_accepted(ca.der(), &changed, &[]), is_flag, "byte {index}");
        }
    }

    #[test]
    fn ca_flag_cannot_be_forged() {
        let ca = authority();
        let (mut client, key) = params("client", IsCa::Ca(BasicConstraints::Unconstrained));
        let intermediate = CertifiedIssuer::signed_by(client.clone(), &key, &ca).unwrap();
        // DER omits a flag that is false, but some CAs encode it anyway.
        let extension = [SEQUENCE, 3, BOOLEAN, 1, FALSE];
        let extension = rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 19], extension.into());
        client.is_ca = IsCa::NoCa;
        client.custom_extensions = vec![extension];
        let leaf = client.signed_by(&key, &ca).unwrap();
        let leaf = &leaf.der()[..];
        let flag = content(leaf, SEQUENCE).and_then(flag).unwrap();
        let forged = replaced(leaf, flag, TRUE);

        let (root, key) = params("root", IsCa::NoCa);
        let root = root.signed_by(&key, &intermediate).unwrap();
        assert!(is_accepted(ca.der(), root.der(), &[intermediate.der()]));
        assert!(!is_accepted(ca.der(), root.der(), &[leaf]));
        assert!(!is_accepted(ca.der(), root.der(), &[&forged]));
    }
}
