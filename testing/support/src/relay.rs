//! A TCP relay that records what an eavesdropper would see.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

/// Forwards connections on loopback until the process ends, and records both directions.
#[derive(Clone, Debug)]
pub struct Relay {
    /// The address at which it listens.
    pub address: SocketAddr,
    /// The data of each direction of each connection.
    records: Arc<Mutex<Vec<Vec<u8>>>>,
}

impl Relay {
    /// Starts a relay to `target`, which need not listen yet.
    ///
    /// # Panics
    /// Panics if loopback has no free port.
    pub fn to(target: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
        let address = listener.local_addr().expect("listener should have an address");
        let relay = Self { address, records: Arc::default() };
        let (recorder, target) = (relay.clone(), target.to_owned());
        thread::spawn(move || {
            for near in listener.incoming().flatten().map(Arc::new) {
                // The dialer sees a closed connection if the target is down.
                if let Ok(far) = TcpStream::connect(&target).map(Arc::new) {
                    recorder.spawn_copy(near.clone(), far.clone());
                    recorder.spawn_copy(far, near);
                }
            }
        });
        relay
    }

    /// Returns whether `text` has passed in either direction.
    pub fn has_seen(&self, text: impl AsRef<[u8]>) -> bool {
        let (records, text) = (self.records(), text.as_ref());
        records.iter().any(|record| record.windows(text.len()).any(|window| window == text))
    }

    fn records(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.records.lock().expect("lock should not be poisoned")
    }

    fn spawn_copy(&self, from: Arc<TcpStream>, to: Arc<TcpStream>) {
        let relay = self.clone();
        // Either side's failure ends the connection, which is all that the other side must see.
        thread::spawn(move || (relay.copy(&from, &to), to.shutdown(Shutdown::Write)));
    }

    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        let index = {
            let mut records = self.records();
            records.push(Vec::new());
            records.len() - 1
        };
        let mut buffer = [0; 4096];
        while let count @ 1.. = from.read(&mut buffer)? {
            self.records()[index].extend(&buffer[..count]);
            to.write_all(&buffer[..count])?;
        }
        Ok(())
    }
}
