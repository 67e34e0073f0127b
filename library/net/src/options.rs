use std::time::Duration;

/// Limits and timeouts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The maximum size of an encoded message, in bytes. Receiving a larger message closes the
    /// connection. All replicas must use the same limit.
    pub max_frame_bytes: usize,
    /// The maximum size of a peer's send queue, in bytes. An empty queue still accepts a single
    /// larger message.
    pub max_queue_bytes: usize,
    /// The timeout for establishing a TCP connection to each address that a name resolves to.
    pub connect_timeout: Duration,
    /// The timeout for the entire handshake.
    pub handshake_timeout: Duration,
    /// The delay before an unresponsive peer is dialed again, concurrently with the attempts in
    /// progress. It doubles with each attempt, up to `max_backoff`.
    pub attempt_interval: Duration,
    /// The time allowed for receiving any frame, measured from its first byte. A frame may take
    /// longer only if it arrives at a rate of at least `min_frame_bytes_per_second`.
    pub frame_timeout: Duration,
    /// The minimum transfer rate of a large frame.
    pub min_frame_bytes_per_second: u32,
    /// The time after which a connection is replaced if the peer acknowledges no data. It grows
    /// with the duration of the handshake. All replicas must use similar values.
    pub stall_timeout: Duration,
    /// The backoff after the first failed dial. It doubles with each further failure, and has a
    /// random jitter of 25%.
    pub min_backoff: Duration,
    /// The maximum backoff between dials.
    pub max_backoff: Duration,
    /// The maximum number of incoming handshakes that occupy a thread. At the limit, a new
    /// connection evicts an overdue handshake from the address with the most handshakes. If none is
    /// overdue, up to 128 connections wait without a thread.
    pub max_handshakes: usize,
    /// The time after which a dialer's reply in the TLS handshake is overdue. It applies only while
    /// `max_handshakes` is reached.
    pub handshake_round_trip: Duration,
    /// The maximum number of incoming connections, and of addresses to send to.
    pub max_peers: usize,
    /// The time after which the connections to an unused address are closed. An incoming connection
    /// is closed after three times as long without data, because its host may have failed.
    pub idle_timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            max_frame_bytes: (16 << 20) + (64 << 10),
            // Large enough for everything that a replica forwards to its leader at once, plus one
            // message.
            max_queue_bytes: 80 << 20,
            connect_timeout: Duration::from_secs(2),
            handshake_timeout: Duration::from_secs(5),
            attempt_interval: Duration::from_millis(200),
            frame_timeout: Duration::from_secs(5),
            min_frame_bytes_per_second: 16 << 10,
            stall_timeout: Duration::from_secs(5),
            min_backoff: Duration::from_millis(20),
            max_backoff: Duration::from_millis(500),
            max_handshakes: 64,
            handshake_round_trip: Duration::from_millis(25),
            max_peers: 512,
            idle_timeout: Duration::from_secs(10),
        }
    }
}
