use std::time::Duration;

/// Limits and deadlines. The defaults suit one data centre.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The size limit of an encoded message, in bytes. A larger incoming message closes its connection. All replicas
    /// need the same limit.
    pub max_frame_bytes: usize,
    /// The size limit of the queue for one peer, in bytes. A single larger message may still be queued alone.
    pub max_queue_bytes: usize,
    /// The time limit for a TCP connection to be made, for each address that a name resolves to.
    pub connect_timeout: Duration,
    /// The time limit for both halves of a handshake together.
    pub handshake_timeout: Duration,
    /// The time after which a silent peer is dialed again, beside the attempts that have begun. It doubles with each further one, up
    /// to `max_backoff`.
    pub attempt_interval: Duration,
    /// The time that every frame may take once it has begun. A frame that takes longer must arrive at
    /// `min_frame_bytes_per_second` at least.
    pub frame_timeout: Duration,
    /// The minimum speed of a large frame.
    pub min_frame_bytes_per_second: u32,
    /// The time after which a connection is replaced if the peer's machine does not acknowledge any bytes.
    pub stall_timeout: Duration,
    /// The wait after the first failed dial. It doubles with each further failure, and varies at random by a quarter.
    pub min_backoff: Duration,
    /// The maximum wait between dials.
    pub max_backoff: Duration,
    /// The maximum number of incoming handshakes that have a thread. One more closes one whose dialer is late, from the address
    /// that has the most. If there is none, up to 128 connections wait without a thread.
    pub max_handshakes: usize,
    /// The time after which a dialer is late with its reply in the TLS handshake. It counts only while there are too many handshakes.
    pub handshake_round_trip: Duration,
    /// The maximum number of incoming connections for requests. Further ones are rejected.
    pub max_callers: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            max_frame_bytes: (16 << 20) + (64 << 10),
            // This holds all that a replica forwards to its leader at a time, and one more message.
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
            max_callers: 256,
        }
    }
}
