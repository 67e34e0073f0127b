//! The `watch` command. If the connection is lost, the watch resumes from the next revision on
//! another endpoint.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::process::Command;

use clap::{Args, Parser};
use littleraft_api::etcdserverpb::watch_client::WatchClient;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use littleraft_api::mvccpb::Event;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::args::range;
use super::credentials::AuthenticatedChannel;
use super::endpoints::{BACKOFF, is_unavailable};
use super::{ClientError, Endpoints, Kind, Printer};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// The arguments of `watch`.
#[derive(Args, Clone, Debug)]
pub struct WatchArgs {
    #[arg(env = "ETCDCTL_WATCH_KEY", hide_env = true)]
    key: Option<OsString>,
    #[arg(env = "ETCDCTL_WATCH_RANGE_END", hide_env = true)]
    range_end: Option<OsString>,
    /// Read lines like `watch KEY` and `progress` from standard input.
    #[arg(long, short)]
    interactive: bool,
    /// Watch all keys with this prefix.
    #[arg(long)]
    prefix: bool,
    /// Revision to start watching from (0 for the next revision).
    #[arg(long, default_value_t = 0)]
    rev: i64,
    /// Also print the previous key-value pair.
    #[arg(long)]
    prev_kv: bool,
    /// Periodically print the current revision while there are no events.
    #[arg(long)]
    progress_notify: bool,
    /// Command to run for each event. The event is passed in environment variables such as
    /// ETCD_WATCH_KEY.
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// A command entered in interactive mode.
#[derive(Parser)]
#[command(no_binary_name = true)]
struct Line {
    #[command(flatten)]
    args: WatchArgs,
}

struct Watch {
    /// The request that resumes the watch after the last event received.
    request: WatchCreateRequest,
    command: Vec<OsString>,
}

impl WatchArgs {
    fn watch(self, watch_id: i64) -> Result<Watch, ClientError> {
        let key = self.key.ok_or_else(|| {
            let text = "watch: missing key; use '' with --prefix to watch all keys";
            ClientError::Usage(text.into())
        })?;
        let (key, range_end) = range(&key, self.range_end.as_deref(), self.prefix, false)?;
        let request = WatchCreateRequest {
            key,
            range_end,
            start_revision: self.rev,
            progress_notify: self.progress_notify,
            prev_kv: self.prev_kv,
            watch_id,
            ..WatchCreateRequest::default()
        };
        Ok(Watch { request, command: self.command })
    }
}

/// Prints events until the server cancels the watch or, in interactive mode, standard input is
/// closed.
pub async fn watch(
    endpoints: &Endpoints,
    args: WatchArgs,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let mut session =
        Session { endpoints, printer, lines: None, watches: BTreeMap::new(), next_id: 1 };
    if args.interactive {
        session.lines = Some(read_lines());
    } else {
        session.add(args)?;
    }
    session.run().await
}

/// Reads standard input on a detached thread.
fn read_lines() -> Receiver<io::Result<String>> {
    let (lines, receiver) = channel(1);
    std::thread::spawn(move || {
        for line in io::stdin().lines() {
            if lines.blocking_send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

struct Session<'a> {
    endpoints: &'a Endpoints,
    printer: &'a mut Printer,
    /// Standard input, in interactive mode.
    lines: Option<Receiver<io::Result<String>>>,
    watches: BTreeMap<i64, Watch>,
    next_id: i64,
}

struct Stream {
    requests: Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Session<'_> {
    async fn run(mut self) -> Result<(), ClientError> {
        loop {
            // The server does not respond until it has received the first request on the stream.
            while self.watches.is_empty() {
                let line = next_line(&mut self.lines).await?;
                self.execute_line(&line)?;
            }
            let mut stream = self.open().await?;
            self.follow(&mut stream).await?;
        }
    }

    /// Starts all watches on the first available endpoint, retrying until an endpoint is available.
    async fn open(&mut self) -> Result<Stream, ClientError> {
        let watches = self.watches.values();
        let created = watches.map(|watch| RequestUnion::CreateRequest(watch.request.clone()));
        let requests: Vec<WatchRequest> = created.map(request).collect();
        let mut has_warned = false;
        loop {
            let send_request = |channel| open(channel, requests.clone());
            match self.endpoints.send_with_failover(Kind::Read, send_request).await {
                Err(error @ (ClientError::Unreachable(_) | ClientError::Unavailable(_))) => {
                    if !has_warned {
                        eprintln!("little-raft: {error}; retrying");
                    }
                    has_warned = true;
                    tokio::time::sleep(BACKOFF).await;
                }
                opened => return opened,
            }
        }
    }

    /// Prints events until the connection is lost or no watches remain.
    async fn follow(&mut self, stream: &mut Stream) -> Result<(), ClientError> {
        while !self.watches.is_empty() {
            tokio::select! {
                response = stream.responses.message() => match response {
                    Ok(Some(response)) => self.handle(response).await?,
                    Ok(None) => return Ok(()),
                    Err(status) if is_unavailable(&status) => return Ok(()),
                    Err(status) => return Err(status.into()),
                },
                line = next_line(&mut self.lines) => {
                    if let Some(union) = self.execute_line(&line?)? {
                        // If sending fails, the watch is recreated on the next connection.
                        drop(stream.requests.send(request(union)).await);
                    }
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, args: WatchArgs) -> Result<RequestUnion, ClientError> {
        let id = self.next_id;
        let watch = args.watch(id)?;
        let request = watch.request.clone();
        self.next_id += 1;
        self.watches.insert(id, watch);
        Ok(RequestUnion::CreateRequest(request))
    }

    /// Executes an interactive command and returns the request to send, if any.
    fn execute_line(&mut self, line: &str) -> Result<Option<RequestUnion>, ClientError> {
        let bad = |reason: &str| ClientError::Usage(format!("{line:?}: {reason}"));
        let words = split_words(line).ok_or_else(|| bad("missing closing quote"))?;
        match words.first().map(String::as_str) {
            None => Ok(None),
            Some("progress") => Ok(Some(RequestUnion::ProgressRequest(WatchProgressRequest {}))),
            Some("watch") => {
                let parsed = Line::try_parse_from(&words[1..]);
                let parsed = parsed.map_err(|error| bad(&error.render().to_string()))?;
                self.add(parsed.args).map(Some)
            }
            Some(other) => {
                eprintln!("Invalid command {other} (only support watch)");
                Ok(None)
            }
        }
    }

    async fn handle(&mut self, response: WatchResponse) -> Result<(), ClientError> {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if response.canceled {
            return self.end_canceled(&response);
        }
        let is_progress = response.events.is_empty() && !response.created;
        let is_for_all = response.watch_id < 0;
        for (id, watch) in &mut self.watches {
            if *id != response.watch_id && !is_for_all {
                continue;
            }
            let next = &mut watch.request.start_revision;
            let last = response.events.last().and_then(|event| event.kv.as_ref());
            match last {
                Some(kv) => *next = kv.mod_revision + 1,
                None if *next == 0 || is_progress => *next = revision.max(*next - 1) + 1,
                None => {}
            }
            if is_progress {
                self.printer.watch_progress(revision)?;
            }
            if !response.created {
                self.printer.watch(&response)?;
            }
            if !watch.command.is_empty() {
                for event in &response.events {
                    run_command(&watch.command, revision, event).await?;
                }
            }
        }
        Ok(())
    }

    /// Ends a watch that the server has canceled.
    fn end_canceled(&mut self, response: &WatchResponse) -> Result<(), ClientError> {
        let reason = match response.compact_revision {
            0 => &response.cancel_reason,
            _ => COMPACTED,
        };
        eprintln!("watch was canceled ({reason})");
        self.printer.watch(response)?;
        self.watches.remove(&response.watch_id);
        match self.lines {
            Some(_) => Ok(()),
            None => {
                Err(ClientError::Rejected(Status::cancelled("watch is canceled by the server")))
            }
        }
    }
}

async fn open(channel: AuthenticatedChannel, first: Vec<WatchRequest>) -> Result<Stream, Status> {
    let (requests, receiver) = channel_for(first);
    let mut request = Request::new(receiver);
    // A member without a leader would send no events. The `hasleader` metadata makes such a member
    // reject the request instead, so that the client can fail over.
    let value = "true".parse().expect("literal should be valid metadata");
    request.metadata_mut().insert("hasleader", value);
    let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
    let responses = client.watch(request).await.map(Response::into_inner)?;
    Ok(Stream { requests, responses })
}

fn channel_for(first: Vec<WatchRequest>) -> (Sender<WatchRequest>, ReceiverStream<WatchRequest>) {
    let (requests, receiver) = channel(first.len() + 1);
    for request in first {
        requests.try_send(request).expect("channel should have capacity");
    }
    (requests, ReceiverStream::new(receiver))
}

fn request(union: RequestUnion) -> WatchRequest {
    let request_union = Some(union);
    WatchRequest { request_union }
}

/// Waits for a line of standard input. Never completes outside interactive mode.
async fn next_line(
    lines: &mut Option<Receiver<io::Result<String>>>,
) -> Result<String, ClientError> {
    let Some(lines) = lines else {
        return std::future::pending().await;
    };
    let closed = || io::Error::new(io::ErrorKind::UnexpectedEof, "standard input was closed");
    let line = lines.recv().await.unwrap_or_else(|| Err(closed()));
    Ok(line?)
}

/// Runs the user's command for an event.
async fn run_command(
    command: &[OsString],
    revision: i64,
    event: &Event,
) -> Result<(), ClientError> {
    let kv = event.kv.clone().unwrap_or_default();
    let mut child = Command::new(&command[0]);
    child
        .args(&command[1..])
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", quote(event_type(event).as_bytes()))
        .env("ETCD_WATCH_KEY", quote(&kv.key))
        .env("ETCD_WATCH_VALUE", quote(&kv.value));
    // Run the command on a blocking thread, so that the runtime can keep the connection alive while
    // the command runs.
    let status = tokio::task::spawn_blocking(move || child.status()).await;
    let failure = match status.map_err(io::Error::other).flatten() {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    let text = format!("the command {command:?} failed: {failure}");
    Err(ClientError::Io(io::Error::other(text)))
}

/// Returns the name of an event's type.
pub fn event_type(event: &Event) -> &'static str {
    event.r#type().as_str_name()
}

/// Quotes and escapes bytes in the same way as Go.
fn quote(bytes: &[u8]) -> String {
    let mut out = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' => out.extend(['\\', c]),
                '\n' => out += "\\n",
                '\t' => out += "\\t",
                '\r' => out += "\\r",
                c if c.is_ascii_control() => out += &format!("\\x{:02x}", u32::from(c)),
                c if c.is_control() => out += &format!("\\u{:04x}", u32::from(c)),
                c => out.push(c),
            }
        }
        out.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    out + "\""
}

/// Splits a line at whitespace outside quotes.
fn split_words(line: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let mut word = String::new();
        if rest.starts_with('"') {
            (word, rest) = unquote(rest)?;
        } else if let Some(inner) = rest.strip_prefix('\'') {
            let (text, after) = inner.split_once('\'')?;
            word.push_str(text);
            rest = after;
        } else {
            let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
            word.push_str(&rest[..end]);
            rest = &rest[end..];
        }
        words.push(word);
        rest = rest.trim_start();
    }
    Some(words)
}

/// Parses a double-quoted string that may contain Go's common escape sequences. Returns the string
/// and the rest of the line.
fn unquote(text: &str) -> Option<(String, &str)> {
    let inner = text.strip_prefix('"')?;
    let mut out = String::new();
    let mut chars = inner.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some((out, &inner[at + 1..])),
            '\\' => out.push(match chars.next()?.1 {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                '0' => '\0',
                other => other,
            }),
            c => out.push(c),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_quoted_as_in_go() {
        let cases: [(&[u8], &str); 5] = [
            (b"", r#""""#),
            (b"a'b", r#""a'b""#),
            (b"\"\\\n\0\x7f", r#""\"\\\n\x00\x7f""#),
            ("ÿ\u{85}".as_bytes(), "\"ÿ\\u0085\""),
            (b"a\xff", r#""a\xff""#),
        ];
        for (bytes, expected) in cases {
            assert_eq!(quote(bytes), expected);
        }
    }
}
