//! The advice in the errors of TLS.

use std::{fmt, io};

use rustls::{CertificateError, Error};

use crate::error::MIXED_TLS_HINT;

/// The error kind of TLS errors, which [`Failure`](crate::error::Failure) treats as rejections.
const TLS_ERROR: io::ErrorKind = io::ErrorKind::InvalidData;

/// How peers authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Secret,
    Certificates,
}

impl Kind {
    pub(super) fn unusable(self, error: impl fmt::Display) -> io::Error {
        let subject = match self {
            Self::Secret => "the secret",
            Self::Certificates => "this replica's certificates",
        };
        io::Error::new(TLS_ERROR, format!("cannot use {subject}: {error}"))
    }

    /// Adds a hint to a TLS error, if one applies.
    pub(super) fn with_hint(self, error: io::Error) -> io::Error {
        let text = match (error.downcast::<Error>(), self) {
            (Err(other), _) => return other,
            (Ok(error @ Error::InvalidMessage(_)), _) => format!("{error}; {MIXED_TLS_HINT}"),
            (Ok(error), Self::Certificates) => format!("{error}{}", certificate_hint(&error)),
            (Ok(error), Self::Secret) => format!(
                "the replicas have different secrets, or the peer uses certificates ({error}); \
                 each replica must list the first secret of all others"
            ),
        };
        io::Error::new(TLS_ERROR, text)
    }
}

fn certificate_hint(error: &Error) -> &'static str {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "; its certificate must be signed by a CA that this replica trusts"
        }
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "; its certificate is not allowed by this replica"
        }
        Error::InvalidCertificate(
            CertificateError::Other(_)
            | CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => {
            "; replace its certificate, which must be X.509 v3, must not be a CA, and must use a \
             key and a signature that rustls supports"
        }
        Error::InvalidCertificate(_) | Error::NoCertificatesPresented => {
            "; replace its certificate"
        }
        Error::AlertReceived(_) => "; see its log for why it rejected this replica's certificate",
        _ => "",
    }
}
