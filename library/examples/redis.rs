//! A durable, linearizable server for Redis clients. Each of its three replicas has a port: try `redis-cli -p 6381`.
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::{env, error, iter, mem, thread};

use little_raft::{Entry, Replica, StateMachine};
use redis_protocol::resp2::types::{OwnedFrame as Frame, Resp2Frame};
use redis_protocol::resp2::{decode::decode, encode::encode};

/// The name of a command, and its arguments.
type Request = Vec<Vec<u8>>;

/// The values by key, each with the time at which it expires, in milliseconds since 1970.
#[derive(Default)]
struct Keys(BTreeMap<Vec<u8>, (Vec<u8>, i64)>);

const NEVER: i64 = i64::MAX;

/// The longest request, in bytes.
const LONGEST: usize = 8 << 20;

impl StateMachine for Keys {
    type Response = Vec<Frame>;
    type Snapshot = Vec<u8>;

    /// An entry has the bytes that a client has sent: one request, or all requests of a transaction.
    fn apply(&mut self, entry: Entry<'_>) -> Vec<Frame> {
        let now = milliseconds(entry.time);
        if entry.position.index % 10_000 == 0 {
            self.0.retain(|_, (_, expires)| *expires > now);
        }
        let requests = requests(entry.command);
        requests.map(|request| self.run(&request, now)).collect()
    }

    /// A snapshot has the requests that make these keys.
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        let sets = self.0.iter().map(|(key, (value, expires))| {
            let expires = expires.to_string().into();
            let request = [
                "SET".into(),
                key.clone(),
                value.clone(),
                "PXAT".into(),
                expires,
            ];
            bytes(&Frame::Array(request.map(Frame::BulkString).into()))
        });
        Ok(sets.flatten().collect())
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut sets = Vec::new();
        snapshot.read_to_end(&mut sets)?;
        self.0.clear();
        requests(&sets).for_each(|set| drop(self.run(&set, 0)));
        Ok(())
    }
}

impl Keys {
    fn get(&self, key: &[u8], now: i64) -> Option<&(Vec<u8>, i64)> {
        self.0.get(key).filter(|(_, expires)| *expires > now)
    }

    /// Answers a request that changes nothing.
    fn read(&self, request: &Request, now: i64) -> Frame {
        match words(request).as_slice() {
            [b"PING"] => Frame::SimpleString("PONG".into()),
            [b"GET", key] => match self.get(key, now) {
                Some((value, _)) => Frame::BulkString(value.clone()),
                None => Frame::Null,
            },
            [b"TTL", key] => Frame::Integer(match self.get(key, now) {
                Some((_, NEVER)) => -1,
                Some((_, expires)) => (expires - now + 500) / 1000,
                None => -2,
            }),
            _ => failure("unknown command or wrong number of arguments"),
        }
    }

    fn run(&mut self, request: &Request, now: i64) -> Frame {
        let not_an_integer = || failure("value is not an integer or out of range");
        match words(request).as_slice() {
            [b"SET", key, value, options @ ..] => self.set(key, value, options, now),
            [b"DEL", keys @ ..] if !keys.is_empty() => {
                let live = keys.iter().filter(|key| {
                    let removed = self.0.remove(**key);
                    removed.is_some_and(|(_, expires)| expires > now)
                });
                Frame::Integer(live.count() as i64)
            }
            [b"INCR", key] => {
                let old = self.get(key, now).cloned();
                let (value, expires) = old.unwrap_or_else(|| ("0".into(), NEVER));
                let Some(value) = number(&value).and_then(|value| value.checked_add(1)) else {
                    return not_an_integer();
                };
                self.0
                    .insert(key.to_vec(), (value.to_string().into(), expires));
                Frame::Integer(value)
            }
            [b"EXPIRE", key, seconds] => {
                let Some(time) = number(seconds).and_then(|it| it.checked_mul(1000)) else {
                    return not_an_integer();
                };
                let old = self.get(key, now).cloned();
                let new = old.map(|(value, _)| (key.to_vec(), (value, now.saturating_add(time))));
                let is_there = new.is_some();
                self.0.extend(new);
                Frame::Integer(is_there.into())
            }
            _ => self.read(request, now),
        }
    }

    fn set(&mut self, key: &[u8], value: &[u8], options: &[&[u8]], now: i64) -> Frame {
        let old = self.get(key, now).cloned();
        let (mut expires, mut is_refused, mut returns_old) = (NEVER, false, false);
        let mut options = options.iter();
        while let Some(option) = options.next() {
            let (unit, begin) = match option.to_ascii_uppercase().as_slice() {
                b"EX" => (1000, now),
                b"PX" => (1, now),
                b"EXAT" => (1000, 0),
                b"PXAT" => (1, 0),
                other => {
                    match other {
                        b"NX" => is_refused |= old.is_some(),
                        b"XX" => is_refused |= old.is_none(),
                        b"GET" => returns_old = true,
                        b"KEEPTTL" => expires = old.as_ref().map_or(NEVER, |(_, expires)| *expires),
                        _ => return failure("syntax error"),
                    }
                    continue;
                }
            };
            let time = options
                .next()
                .and_then(|time| number(time))
                .filter(|time| *time > 0);
            match time.and_then(|time| time.checked_mul(unit)?.checked_add(begin)) {
                Some(time) => expires = time,
                None => return failure("invalid expire time in 'set' command"),
            }
        }
        if !is_refused {
            self.0.insert(key.to_vec(), (value.to_vec(), expires));
        }
        match old {
            Some((old, _)) if returns_old => Frame::BulkString(old),
            _ if returns_old || is_refused => Frame::Null,
            _ => Frame::SimpleString("OK".into()),
        }
    }
}

/// Answers a request, `sent` as these bytes. `transaction` has what was sent since `MULTI`.
fn answer(replica: &Replica<Keys>, sent: &[u8], transaction: &mut Option<Vec<u8>>) -> Frame {
    let request = requests(sent).next().unwrap_or_default();
    // A request that fails without any keys is malformed.
    let error = |request: &Request| {
        let answer = Keys::default().run(request, 0);
        matches!(answer, Frame::Error(_)).then_some(answer)
    };
    match (words(&request).as_slice(), &mut *transaction) {
        ([b"MULTI"], None) => *transaction = Some(Vec::new()),
        ([b"DISCARD"], Some(_)) => *transaction = None,
        ([b"EXEC"], Some(queued)) => {
            let queued = mem::take(queued);
            *transaction = None;
            if requests(&queued).any(|request| error(&request).is_some()) {
                return Frame::Error("EXECABORT a request was malformed".into());
            }
            return replica
                .propose(queued)
                .wait()
                .map_or_else(failure, Frame::Array);
        }
        (_, Some(queued)) => {
            queued.extend(sent);
            return error(&request).unwrap_or_else(|| Frame::SimpleString("QUEUED".into()));
        }
        ([b"PING" | b"GET" | b"TTL", ..], None) => {
            let now = milliseconds(replica.time());
            let read = replica.read(move |keys| keys.read(&request, now));
            return read.wait().unwrap_or_else(failure);
        }
        (_, None) => {
            let answers = replica.propose(sent.to_vec()).wait();
            return answers.map_or_else(failure, |mut answers| answers.remove(0));
        }
    }
    Frame::SimpleString("OK".into())
}

fn serve(replica: &Replica<Keys>, mut client: TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    let (mut received, mut buffer, mut transaction) = (Vec::new(), [0; 65_536], None);
    loop {
        match client.read(&mut buffer)? {
            0 => return Ok(()),
            length => received.extend(&buffer[..length]),
        }
        if received.len() > LONGEST {
            return client.write_all(&bytes(&failure("the request is too long")));
        }
        while let Some((_, length)) = decode(&received).map_err(io::Error::other)? {
            let request: Vec<u8> = received.drain(..length).collect();
            client.write_all(&bytes(&answer(replica, &request, &mut transaction)))?;
        }
    }
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let members = [1, 2, 3].map(|id: u64| (id, format!("127.0.0.1:717{id}")));
    for id in 1..=3 {
        let dir = env::temp_dir().join(format!("redis-{id}"));
        let replica = Replica::builder(id).members(members.clone()).data_dir(dir);
        let replica = replica.start(Keys::default())?;
        let clients = TcpListener::bind(format!("127.0.0.1:638{id}"))?;
        println!("replica {id} answers on port 638{id}");
        thread::spawn(move || {
            for client in clients.incoming().flatten() {
                let replica = replica.clone();
                thread::spawn(move || serve(&replica, client));
            }
        });
    }
    loop {
        thread::park();
    }
}

fn milliseconds(nanoseconds: u64) -> i64 {
    (nanoseconds / 1_000_000) as i64
}

fn number(word: &[u8]) -> Option<i64> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

fn failure(error: impl ToString) -> Frame {
    Frame::Error(format!("ERR {}", error.to_string()))
}

fn bytes(frame: &Frame) -> Vec<u8> {
    let mut bytes = vec![0; frame.encode_len(false)];
    encode(&mut bytes, frame, false).expect("the buffer is large enough");
    bytes
}

/// Decodes requests, with the names of their commands in capital letters.
fn requests(mut bytes: &[u8]) -> impl Iterator<Item = Request> {
    iter::from_fn(move || {
        let (frame, length) = decode(bytes).ok()??;
        bytes = &bytes[length..];
        let Frame::Array(words) = frame else {
            return Some(Vec::new());
        };
        let words = words
            .iter()
            .map(|word| word.as_bytes().unwrap_or_default().to_vec());
        let mut request: Request = words.collect();
        if let Some(name) = request.first_mut() {
            name.make_ascii_uppercase();
        }
        Some(request)
    })
}

fn words(request: &Request) -> Vec<&[u8]> {
    request.iter().map(Vec::as_slice).collect()
}
