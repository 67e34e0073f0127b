//! Parses requests of the beanstalkd protocol.

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

use crate::job::Schedule;

/// The maximum length of a request line in bytes, including the line ending.
const LINE_BYTES_MAX: u64 = 224;
const TUBE_BYTES_MAX: usize = 200;
/// The prefixes of HTTP lines and of a TLS handshake. Any website can make a browser send such data
/// to the client port, followed by arbitrary commands. The `Host:` prefix detects HTTP requests
/// that use other methods.
const FOREIGN_PREFIXES: [&[u8]; 7] = [
    b"GET ",
    b"HEAD ",
    b"POST ",
    b"PUT ",
    b"OPTIONS ",
    b"Host:",
    b"\x16\x03",
];

/// A request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Put(Schedule, Bytes),
    Use(String),
    /// The timeout in seconds, or `None` to wait indefinitely.
    Reserve(Option<u32>),
    ReserveJob(u64),
    Delete(u64),
    /// The delay is in seconds.
    Release {
        id: u64,
        priority: u32,
        delay: u32,
    },
    Bury {
        id: u64,
        priority: u32,
    },
    Touch(u64),
    Watch(String),
    Ignore(String),
    Peek(u64),
    PeekReady,
    PeekDelayed,
    PeekBuried,
    /// The maximum number of jobs to kick.
    Kick(u32),
    KickJob(u64),
    StatsJob(u64),
    StatsTube(String),
    Stats,
    ListTubes,
    ListTubeUsed,
    ListTubesWatched,
    /// The tube and the length of the pause in seconds.
    PauseTube(String, u32),
    Quit,
}

/// The reason why a request is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// The arguments are invalid, or the line is too long.
    BadFormat,
    /// The command is unknown.
    UnknownCommand,
    /// The job exceeds the size limit.
    JobTooBig,
    /// The job's body is not followed by CRLF.
    ExpectedCrlf,
}

impl Malformed {
    /// Returns the protocol's error response.
    pub fn response(self) -> &'static str {
        match self {
            Self::BadFormat => "BAD_FORMAT",
            Self::UnknownCommand => "UNKNOWN_COMMAND",
            Self::JobTooBig => "JOB_TOO_BIG",
            Self::ExpectedCrlf => "EXPECTED_CRLF",
        }
    }
}

/// Reads the next request, or returns `None` if the client has closed the connection.
///
/// # Errors
/// Returns an error if the connection fails, or the client sends HTTP or TLS.
pub async fn read(
    input: &mut (impl AsyncBufRead + Unpin),
    max_job_bytes: usize,
) -> io::Result<Option<Result<Request, Malformed>>> {
    let mut line = Vec::new();
    (&mut *input)
        .take(LINE_BYTES_MAX)
        .read_until(b'\n', &mut line)
        .await?;
    if is_foreign(&line) {
        return Err(io::Error::other("client sent HTTP or TLS"));
    }
    if line.pop() != Some(b'\n') {
        return if line.len() + 1 == LINE_BYTES_MAX as usize {
            Ok(skip_line(input).await?.then_some(Err(Malformed::BadFormat)))
        } else {
            Ok(None)
        };
    }
    if line.last() == Some(&b'\r') {
        line.pop();
    }
    let line = String::from_utf8_lossy(&line);
    let words: Vec<&str> = line.split(' ').collect();
    if let ["put", priority, delay, time_to_run, bytes] = words[..] {
        let schedule = schedule(priority, delay, time_to_run);
        let (Some(schedule), Some(bytes)) = (schedule, number(bytes)) else {
            return Ok(Some(Err(Malformed::BadFormat)));
        };
        let body = read_body(input, bytes, max_job_bytes).await?;
        return Ok(Some(body.map(|body| Request::Put(schedule, body))));
    }
    Ok(Some(parse(&words)))
}

fn is_foreign(line: &[u8]) -> bool {
    FOREIGN_PREFIXES
        .iter()
        .any(|prefix| line.starts_with(prefix))
}

/// Skips the rest of a line. Returns `false` if the connection closes first.
async fn skip_line(input: &mut (impl AsyncBufRead + Unpin)) -> io::Result<bool> {
    loop {
        let buffer = input.fill_buf().await?;
        let end = buffer.iter().position(|byte| *byte == b'\n');
        let length = buffer.len();
        let is_empty = buffer.is_empty();
        input.consume(end.map_or(length, |end| end + 1));
        if end.is_some() || is_empty {
            return Ok(end.is_some());
        }
    }
}

async fn read_body(
    input: &mut (impl AsyncBufRead + Unpin),
    bytes: u32,
    max_bytes: usize,
) -> io::Result<Result<Bytes, Malformed>> {
    let bytes = u64::from(bytes);
    if bytes > max_bytes as u64 {
        tokio::io::copy(&mut input.take(bytes + 2), &mut tokio::io::sink()).await?;
        return Ok(Err(Malformed::JobTooBig));
    }
    let mut body = vec![0; bytes as usize + 2];
    input.read_exact(&mut body).await?;
    let end = body.split_off(bytes as usize);
    Ok(if end == b"\r\n" {
        Ok(body.into())
    } else {
        Err(Malformed::ExpectedCrlf)
    })
}

fn parse(words: &[&str]) -> Result<Request, Malformed> {
    let (command, arguments) = words
        .split_first()
        .expect("split should yield at least one part");
    let request = match (*command, arguments) {
        ("use", [name]) => tube(name).map(Request::Use),
        ("reserve", []) => Some(Request::Reserve(None)),
        ("reserve-with-timeout", [seconds]) => {
            number(seconds).map(|seconds| Request::Reserve(Some(seconds)))
        }
        ("reserve-job", [id]) => number(id).map(Request::ReserveJob),
        ("delete", [id]) => number(id).map(Request::Delete),
        ("release", [id, priority, delay]) => release(id, priority, delay),
        ("bury", [id, priority]) => number(id)
            .zip(number(priority))
            .map(|(id, priority)| Request::Bury { id, priority }),
        ("touch", [id]) => number(id).map(Request::Touch),
        ("watch", [name]) => tube(name).map(Request::Watch),
        ("ignore", [name]) => tube(name).map(Request::Ignore),
        ("peek", [id]) => number(id).map(Request::Peek),
        ("peek-ready", []) => Some(Request::PeekReady),
        ("peek-delayed", []) => Some(Request::PeekDelayed),
        ("peek-buried", []) => Some(Request::PeekBuried),
        ("kick", [bound]) => number(bound).map(Request::Kick),
        ("kick-job", [id]) => number(id).map(Request::KickJob),
        ("stats-job", [id]) => number(id).map(Request::StatsJob),
        ("stats-tube", [name]) => tube(name).map(Request::StatsTube),
        ("stats", []) => Some(Request::Stats),
        ("list-tubes", []) => Some(Request::ListTubes),
        ("list-tube-used", []) => Some(Request::ListTubeUsed),
        ("list-tubes-watched", []) => Some(Request::ListTubesWatched),
        ("pause-tube", [name, delay]) => tube(name)
            .zip(number(delay))
            .map(|(name, delay)| Request::PauseTube(name, delay)),
        ("quit", []) => Some(Request::Quit),
        (command, [_, ..]) if COMMANDS.contains(&command) => None,
        _ => return Err(Malformed::UnknownCommand),
    };
    request.ok_or(Malformed::BadFormat)
}

const COMMANDS: [&str; 25] = [
    "put",
    "use",
    "reserve",
    "reserve-with-timeout",
    "reserve-job",
    "delete",
    "release",
    "bury",
    "touch",
    "watch",
    "ignore",
    "peek",
    "peek-ready",
    "peek-delayed",
    "peek-buried",
    "kick",
    "kick-job",
    "stats-job",
    "stats-tube",
    "stats",
    "list-tubes",
    "list-tube-used",
    "list-tubes-watched",
    "pause-tube",
    "quit",
];

fn schedule(priority: &str, delay: &str, time_to_run: &str) -> Option<Schedule> {
    Some(Schedule {
        priority: number(priority)?,
        delay: number(delay)?,
        time_to_run: number::<u32>(time_to_run)?.max(1),
    })
}

fn release(id: &str, priority: &str, delay: &str) -> Option<Request> {
    Some(Request::Release {
        id: number(id)?,
        priority: number(priority)?,
        delay: number(delay)?,
    })
}

/// Parses a number that consists only of digits.
fn number<T: std::str::FromStr>(word: &str) -> Option<T> {
    let is_number = word.bytes().all(|byte| byte.is_ascii_digit());
    word.parse().ok().filter(|_| is_number)
}

fn tube(name: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-+/;.$_()".contains(&byte);
    let is_name = !name.is_empty() && name.len() <= TUBE_BYTES_MAX && !name.starts_with('-');
    (is_name && name.bytes().all(is_allowed)).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the valid requests that are read before the connection closes.
    async fn requests(mut input: &[u8]) -> Vec<Request> {
        let mut requests = Vec::new();
        while let Ok(Some(request)) = read(&mut input, 1_000).await {
            requests.extend(request);
        }
        requests
    }

    #[tokio::test]
    async fn http_and_tls_close_the_connection() {
        let long = format!("POST /{} HTTP/1.1\r\n", "x".repeat(1_000));
        for head in [
            "POST / HTTP/1.1\r\nHost: localhost:11300\r\n",
            "PATCH / HTTP/1.1\r\nHost: localhost:11300\r\n",
            &long,
            "\x16\x03\x01\x02\x00",
        ] {
            let input = format!("{head}\r\ndelete 1\r\n");
            assert_eq!(requests(input.as_bytes()).await, [], "{head}");
        }
    }

    #[tokio::test]
    async fn http_in_a_job_and_unknown_commands_keep_the_connection_open() {
        let input = b"put 0 0 1 16\r\nGET / HTTP/1.1\r\n\r\nget it\r\ndelete 1\r\n";
        let requests = requests(input).await;
        assert!(
            matches!(requests[..], [Request::Put(..), Request::Delete(1)]),
            "{requests:?}"
        );
    }
}
