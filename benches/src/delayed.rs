//! A transport that adds a round trip to another transport.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};

use littleraft::Cluster;
use littleraft::transport::{Inbox, Message};

/// Delays each outgoing message by half of a round trip, without limiting the bandwidth.
pub(crate) struct Delayed<C> {
    link: Arc<C>,
    one_way: Duration,
    queue: Option<mpsc::Sender<(Instant, String, Message)>>,
}

impl<C> Delayed<C> {
    pub(crate) fn new(link: C, round_trip: Duration) -> Self {
        Self { link: Arc::new(link), one_way: round_trip / 2, queue: None }
    }
}

impl<C: Cluster> Cluster for Delayed<C> {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        Arc::get_mut(&mut self.link).expect("link should not be shared yet").start(inbox)?;
        let (queue, messages) = mpsc::channel();
        self.queue = Some(queue);
        let link = self.link.clone();
        let one_way = self.one_way;
        thread::spawn(move || {
            for (sent_at, address, message) in messages {
                thread::sleep(one_way.saturating_sub(sent_at.elapsed()));
                link.send(&address, message);
            }
        });
        Ok(())
    }

    fn send(&self, address: &str, message: Message) {
        let queue = self.queue.as_ref().expect("link should have started");
        queue.send((Instant::now(), address.into(), message)).expect("thread should be running");
    }

    fn max_message_bytes(&self) -> usize {
        self.link.max_message_bytes()
    }
}
