//! Messages over blocking TCP connections, each prefixed with its group and its length.

use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};
use std::{mem, thread};

use littleraft_peers::Outcome;
use protobuf::Message as _;
use raft::prelude::Message;

use crate::Event;

/// Collects messages, and sends those to each peer with one system call.
#[derive(Clone)]
pub struct Outbox(Vec<Link>);

#[derive(Clone)]
struct Link {
    address: String,
    stream: Arc<Mutex<Option<TcpStream>>>,
    buffer: Vec<u8>,
}

impl Outbox {
    pub fn new(addresses: Vec<String>) -> Self {
        let link = |address| Link { address, stream: Arc::default(), buffer: Vec::new() };
        Self(addresses.into_iter().map(link).collect())
    }

    pub fn push(&mut self, group: usize, messages: Vec<Message>) -> Outcome {
        for message in messages {
            let buffer = &mut self.0[message.to as usize - 1].buffer;
            buffer.extend((group as u32).to_le_bytes());
            buffer.extend(message.compute_size().to_le_bytes());
            message.write_to_vec(buffer)?;
        }
        Ok(())
    }

    /// Drops the messages to a peer that has not started.
    pub fn flush(&mut self) {
        for Link { address, stream, buffer } in &mut self.0 {
            if buffer.is_empty() {
                continue;
            }
            let mut stream = stream.lock().expect("no thread should panic");
            let connected = stream.take().map_or_else(|| connect(address), Ok);
            *stream = connected.and_then(|mut open| open.write_all(buffer).map(|()| open)).ok();
            buffer.clear();
        }
    }
}

fn connect(address: &str) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

pub fn listen(address: &str, events: Sender<Event>) -> Outcome {
    let listener = TcpListener::bind(address)?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let events = events.clone();
            thread::spawn(move || read(stream, events));
        }
    });
    Ok(())
}

/// Delivers the messages that have arrived together as one event, until the peer exits.
fn read(stream: TcpStream, events: Sender<Event>) -> Outcome {
    let mut stream = BufReader::with_capacity(256 << 10, stream);
    let (mut batch, mut body) = (Vec::new(), Vec::new());
    loop {
        let mut header = [[0; 4]; 2];
        stream.read_exact(header.as_flattened_mut())?;
        let [group, length] = header.map(|number| u32::from_le_bytes(number) as usize);
        body.resize(length, 0);
        stream.read_exact(&mut body)?;
        batch.push((group, Message::parse_from_bytes(&body)?));
        if stream.buffer().is_empty() || batch.len() > 1024 {
            events.send(Event::Messages(mem::take(&mut batch)))?;
        }
    }
}
