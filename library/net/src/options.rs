use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

/// Limits and timeouts.
#[derive(Clone, Debug)]
pub struct Options {
    /// The maximum size of an encoded message, in bytes. Receiving a larger message closes the
    /// connection. All replicas must use the same limit.
    pub max_frame_bytes: usize,
    /// The maximum size of a peer's send queue, in bytes. An empty queue still accepts a single
    /// larger message.
    pub max_queue_bytes: usize,
    /// The timeout for establishing a TCP connection to each address that a name resolves to.
    pub connect_timeout: Duration,
    /// The timeout for the entire handshake, including TLS.
    pub handshake_timeout: Duration,
    /// The time allowed for receiving a frame, measured from its first byte. Every 16 KiB that
    /// arrive add one second.
    pub frame_timeout: Duration,
    /// The time after which a connection is replaced if the peer acknowledges no data. It grows
    /// with the duration of the handshake. All replicas must use similar values.
    pub stall_timeout: Duration,
    /// The maximum number of incoming connections, and of addresses to send to.
    pub max_peers: usize,
    /// The time after which the connections to an unused address are closed. An incoming connection
    /// is closed after three times as long without data, because its host may have failed.
    pub idle_timeout: Duration,
    /// Resolves a `host:port` address, and may block. Defaults to the system's resolver.
    pub resolve: fn(&str) -> io::Result<Vec<SocketAddr>>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            max_frame_bytes: littleraft_core::Message::DEFAULT_BYTES_MAX,
            // Large enough for everything that a replica forwards to its leader at once, plus one
            // message.
            max_queue_bytes: 80 << 20,
            // TCP repeats a connection request after one second, and then at growing intervals.
            // Dialing again after two seconds keeps the interval at one second, which limits the
            // delay after a partition, and still allows the round trip of a satellite link.
            // Windows repeats a refused request, and reports the refusal only after two seconds:
            // https://daniel.haxx.se/blog/2024/08/14/slow-tcp-connect-on-windows
            connect_timeout: Duration::from_secs(if cfg!(windows) { 3 } else { 2 }),
            handshake_timeout: Duration::from_secs(5),
            frame_timeout: Duration::from_secs(5),
            stall_timeout: Duration::from_secs(5),
            max_peers: 512,
            idle_timeout: Duration::from_secs(10),
            resolve: |name| Ok(name.to_socket_addrs()?.collect()),
        }
    }
}
