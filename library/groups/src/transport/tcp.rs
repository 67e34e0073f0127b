//! The network on TCP and TLS.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use littleraft::transport::MessageClass;
use littleraft_core::DecodeError;
use littleraft_net::{Handler, Rejection, Security, Side, Tcp, bind_member};

use super::outbox::FRAME_BYTES;
use super::{Endpoint, Network, peers};
use crate::options::Options;

/// Binds the host's port, and starts to pass frames to `endpoint`.
pub(crate) fn listen(options: &Options, endpoint: Arc<Endpoint>) -> io::Result<Box<dyn Network>> {
    let max_frame_bytes = littleraft_core::Message::DEFAULT_BYTES_MAX + 2 * FRAME_BYTES;
    let limits = littleraft_net::Options { max_frame_bytes, ..Default::default() };
    let warn = |warning| tracing::warn!("{warning}");
    let listener = bind_member(&options.address, options.listen.as_slice(), limits, warn)?;
    let security = Security {
        tls: options.tls.clone(),
        allows_unauthenticated: options.allow_unauthenticated,
    };
    if let Some(warning) = security.warning() {
        tracing::warn!("{warning}");
    }
    Ok(Box::new(listener.secured_by(security).start(Arc::new(Incoming(endpoint)))?))
}

impl Network for Tcp {
    fn send(&self, address: &str, class: MessageClass, frame: &[u8]) {
        self.send_payload(address, class, frame);
    }

    fn is_tcp(&self) -> bool {
        true
    }
}

struct Incoming(Arc<Endpoint>);

impl Handler for Incoming {
    fn deliver(&self, payload: Bytes) -> Result<(), DecodeError> {
        self.0.receive(&payload)
    }

    fn unreachable(&self, address: &str, error: &io::Error) {
        self.0.connection_failed(address, peers::Reason::Unreachable(error.to_string()));
    }

    fn crashed(&self, address: &str) {
        self.0.crashed(address);
    }

    fn rejected(&self, rejection: Rejection) {
        tracing::warn!(%rejection, "connection or message rejected");
        let Rejection { side, address, reason, .. } = rejection;
        if side == Side::Accepting {
            self.0.handshake_failed();
        } else if reason.needs_operator() {
            self.0.connection_failed(&address, peers::Reason::Rejected(reason.to_string()));
        }
    }
}
