//! Takes the place of `tls.rs` without the feature `tls`. There are no values of these types.

use std::convert::Infallible;
use std::io;
use std::net::TcpStream;
use std::time::Instant;

use bytes::Bytes;

/// The kind of errors that only TLS has.
pub(crate) const TLS_ERROR: io::ErrorKind = io::ErrorKind::InvalidData;

/// The certificates of replicas. There are none without the feature `tls`.
#[derive(Clone, Debug)]
pub struct Tls(Infallible);

#[derive(Debug)]
pub(crate) struct Session(Infallible);

impl Tls {
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.0 {}
    }

    pub(crate) fn dial(&self, _address: &str) -> io::Result<Session> {
        match self.0 {}
    }

    pub(crate) fn accept<S>(
        &self,
        _stream: &TcpStream,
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

    pub(crate) fn over<'a>(&'a mut self, _stream: &'a TcpStream) -> &'a TcpStream {
        match self.0 {}
    }
}
