//! A TCP proxy that counts forwarded bytes and can throttle or break its connections.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

/// The delay per byte of a throttled connection, which allows 50 kB/s.
const THROTTLE_DELAY: Duration = Duration::from_micros(20);

/// A proxy that listens on one address and forwards connections to another.
pub struct Proxy {
    address: String,
    shared: Arc<Shared>,
}

struct Shared {
    target: String,
    forwarded_bytes: AtomicU64,
    /// The number of forwarded bytes after which connections are throttled.
    throttle_after: Mutex<Option<u64>>,
    is_cut: AtomicBool,
    is_dropped: AtomicBool,
    connections: Mutex<Vec<TcpStream>>,
}

impl Proxy {
    pub fn new(address: &str, target: &str) -> Self {
        let listener = TcpListener::bind(address).expect("port should be free");
        let shared = Arc::new(Shared {
            target: target.to_owned(),
            forwarded_bytes: AtomicU64::new(0),
            throttle_after: Mutex::default(),
            is_cut: AtomicBool::new(false),
            is_dropped: AtomicBool::new(false),
            connections: Mutex::default(),
        });
        let accepting = shared.clone();
        thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                if accepting.is_dropped.load(Ordering::SeqCst) {
                    return;
                }
                accepting.accept(connection);
            }
        });
        Self { address: address.to_owned(), shared }
    }

    /// Returns the number of bytes that reached the target.
    pub fn forwarded_bytes(&self) -> u64 {
        self.shared.forwarded_bytes.load(Ordering::SeqCst)
    }

    /// Throttles the traffic to the target once `bytes` have been forwarded.
    pub fn throttle_after(&self, bytes: u64) {
        *self.shared.throttle_after.lock() = Some(bytes);
    }

    /// Breaks all current and future connections.
    pub fn cut(&self) {
        self.shared.is_cut.store(true, Ordering::SeqCst);
        self.shared.close_all();
    }

    /// Accepts connections again, and stops throttling.
    pub fn heal(&self) {
        *self.shared.throttle_after.lock() = None;
        self.shared.is_cut.store(false, Ordering::SeqCst);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_dropped.store(true, Ordering::SeqCst);
        self.shared.close_all();
        // A connection wakes the accepting thread, so that it sees the flag.
        let _ = TcpStream::connect(&self.address);
    }
}

impl Shared {
    fn accept(self: &Arc<Self>, client: TcpStream) {
        let Ok(server) = TcpStream::connect(&self.target) else {
            return;
        };
        let directions = [(&client, &server), (&server, &client)]
            .map(|(from, to)| (from.try_clone(), to.try_clone()));
        let mut connections = self.connections.lock();
        connections.extend([client, server]);
        // Check the flag while holding the lock. If `cut` runs concurrently, it has either set the
        // flag already, or it will acquire the lock later and close the connections that were just
        // registered.
        if self.is_cut.load(Ordering::SeqCst) {
            drop(connections);
            return self.close_all();
        }
        for (is_counted, direction) in [true, false].into_iter().zip(directions) {
            let (Ok(from), Ok(to)) = direction else {
                return;
            };
            let shared = self.clone();
            thread::spawn(move || shared.forward(from, to, is_counted));
        }
    }

    fn forward(&self, mut from: TcpStream, mut to: TcpStream, is_counted: bool) {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count) = from.read(&mut buffer) {
            if count == 0 || to.write_all(&buffer[..count]).is_err() {
                break;
            }
            if is_counted {
                let before = self.forwarded_bytes.fetch_add(count as u64, Ordering::SeqCst);
                let limit = *self.throttle_after.lock();
                if limit.is_some_and(|limit| before >= limit) {
                    thread::sleep(THROTTLE_DELAY * count as u32);
                }
            }
        }
        // This fails if the connection is already closed.
        let _ = to.shutdown(Shutdown::Both);
    }

    fn close_all(&self) {
        for connection in self.connections.lock().drain(..) {
            // This fails if the connection is already closed.
            let _ = connection.shutdown(Shutdown::Both);
        }
    }
}
