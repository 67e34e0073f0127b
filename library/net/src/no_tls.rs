//! Replaces `tls.rs` when the `tls` feature is disabled. All types are uninhabited.

use std::convert::Infallible;
use std::io;
use std::time::Instant;

use bytes::Bytes;

use crate::stream::Stream;

/// The error kind reserved for TLS errors.
pub(crate) const TLS_ERROR: io::ErrorKind = io::ErrorKind::InvalidData;

/// The TLS configuration of a replica. It cannot be constructed without the `tls` feature.
#[derive(Clone, Debug)]
pub struct Tls(Infallible);

#[derive(Debug)]
pub(crate) struct Session(Infallible);

impl Tls {
    /// Never fails, because no value of this type exists.
    #[allow(clippy::missing_errors_doc)]
    pub fn check(&self) -> io::Result<()> {
        match self.0 {}
    }

    pub(crate) fn dial(&self, _address: &str) -> io::Result<Session> {
        match self.0 {}
    }

    pub(crate) fn accept<S>(
        &self,
        _stream: &Stream,
        _socket: S,
        _deadline: Instant,
    ) -> io::Result<S> {
        match self.0 {}
    }
}

impl Session {
    pub(crate) fn seal(&mut self, _bytes: &[u8]) -> Bytes {
        match self.0 {}
    }

    pub(crate) fn over<'a>(&'a mut self, _stream: &'a Stream) -> &'a Stream {
        match self.0 {}
    }
}
