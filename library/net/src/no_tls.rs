//! Replaces `tls/` when the `tls` feature is disabled. All types are uninhabited.

use std::io;

use bytes::Bytes;

use crate::error::Failure;
use crate::stream::Stream;

/// The TLS configuration of a replica. It cannot be constructed without the `tls` feature.
#[derive(Clone, Debug)]
pub struct Tls(!);

#[derive(Debug)]
pub(crate) struct Session(!);

impl Tls {
    /// Never fails, because no value of this type exists.
    #[allow(clippy::missing_errors_doc)]
    pub fn check(&self) -> io::Result<()> {
        match self.0 {}
    }

    pub(crate) fn connect(&self, _: &str, _: &Stream, _: &[u8]) -> Result<Session, Failure> {
        match self.0 {}
    }

    pub(crate) fn accept<'a>(&self, _: &'a Stream) -> Result<&'a Stream, Failure> {
        match self.0 {}
    }
}

impl Session {
    pub(crate) fn seal(&mut self, _bytes: &[u8]) -> Bytes {
        match self.0 {}
    }

    pub(crate) fn reader<'a>(&mut self, _stream: &'a Stream) -> &'a Stream {
        match self.0 {}
    }
}
