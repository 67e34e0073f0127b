//! Compares the round-trip latency of a message with that of 64 raw bytes over loopback.
//!
//! `cargo run --release -p littleraft-net --example roundtrip`

use std::error::Error;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use littleraft_core::message::{Body, Forward};
use littleraft_core::{Codec, DecodeError, MemberId, Message, Proposal};
use littleraft_net::{Handler, Options, Tcp};

const ROUNDS: usize = 21;
const TRIPS: u32 = 2000;

/// Echoes every message. If `done` is set, also counts down the round trips and signals the last
/// one instead of echoing it.
struct Player {
    tcp: OnceLock<Tcp>,
    peer: String,
    done: Option<mpsc::SyncSender<()>>,
    remaining: AtomicU32,
}

impl Handler for Player {
    fn deliver(&self, payload: Bytes) -> Result<(), DecodeError> {
        let message = Message::from_bytes(payload)?;
        if let Some(done) = &self.done
            && self.remaining.fetch_sub(1, Ordering::Relaxed) == 1
        {
            let _ = done.send(());
        } else if let Some(tcp) = self.tcp.get() {
            tcp.send(&self.peer, &message);
        }
        Ok(())
    }
    fn unreachable(&self, _: &str, _: &std::io::Error) {}
}

fn player(peer: String, done: Option<mpsc::SyncSender<()>>) -> Arc<Player> {
    Arc::new(Player { tcp: OnceLock::new(), peer, done, remaining: 0.into() })
}

fn raw_pair() -> Result<TcpStream, Box<dyn Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (mut server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    thread::spawn(move || {
        let mut bytes = [0; 64];
        while server.read_exact(&mut bytes).is_ok() && server.write_all(&bytes).is_ok() {}
    });
    Ok(client)
}

/// Returns the time of one round trip in the median round, in microseconds.
fn median(mut times: Vec<Duration>) -> f64 {
    times.sort();
    times[times.len() / 2].as_nanos() as f64 / 1000.0 / f64::from(TRIPS)
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut raw = raw_pair()?;
    let one = Tcp::bind("127.0.0.1:0", Options::default())?;
    let two = Tcp::bind("127.0.0.1:0", Options::default())?;
    let [first, second] = [&one, &two].map(|listener| listener.local_addr().to_string());
    let (done, is_done) = mpsc::sync_channel(1);
    let players = [player(second, Some(done)), player(first, None)];
    for (listener, player) in [one, two].into_iter().zip(&players) {
        let tcp = listener.start(player.clone())?;
        let _ = player.tcp.set(tcp);
    }
    let forward = Forward { number: 1, proposal: Proposal::command(vec![7; 64]) };
    let message = Message {
        cluster: 1,
        from: MemberId::new(1, 1),
        to: MemberId::new(2, 2),
        process: 1,
        term: 1,
        body: Body::Forward(vec![forward]),
    };
    let mut raw_times = Vec::new();
    let mut message_times = Vec::new();
    let mut bytes = [0; 64];
    for _ in 0..ROUNDS {
        let start = Instant::now();
        for _ in 0..TRIPS {
            raw.write_all(&bytes)?;
            raw.read_exact(&mut bytes)?;
        }
        raw_times.push(start.elapsed());
        players[0].remaining.store(TRIPS, Ordering::Relaxed);
        let start = Instant::now();
        players[0].tcp.get().ok_or("not started")?.send(&players[0].peer, &message);
        is_done.recv_timeout(Duration::from_secs(30))?;
        message_times.push(start.elapsed());
    }
    let raw = median(raw_times);
    let message = median(message_times);
    println!("raw 64 bytes:    {raw:.2} us per round trip");
    println!("64-byte message: {message:.2} us per round trip, {:.2} times raw", message / raw);
    for player in &players {
        player.tcp.get().ok_or("not started")?.stop();
    }
    Ok(())
}
