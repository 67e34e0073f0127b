//! RELP, rsyslog's reliable protocol. Each message is acknowledged, and the sender resends
//! unacknowledged messages after reconnecting.

use std::io;

use apps_common::{shutdown, unix_nanos};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader,
};
use tokio::time::{Instant, timeout};

use crate::body::IO_TIMEOUT;
use crate::logs::StreamLimit;
use crate::memory::MemoryPermit;
use crate::service::Service;
use crate::syslog::{self, Arrival};

/// The size of the read buffer per connection. The buffer is large enough for a full rsyslog send
/// window, unless the messages are long.
const BUFFER_BYTES: usize = 128 << 10;
/// The maximum frame size in bytes. The text of a message has a lower limit, and is truncated to
/// that limit when it is stored.
const FRAME_BYTES_MAX: usize = 16 << 20;
/// The maximum number of messages per command.
const BATCH_MAX: usize = 1_000;
/// The size at which no more messages are added to a command. This is well below the 16 MiB command
/// limit, because replacing invalid UTF-8 sequences makes the text longer.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// The length beyond which a field of a frame's header is rejected.
const WORD_BYTES_MAX: usize = 32;

struct Frame {
    number: String,
    command: String,
    data: Vec<u8>,
}

/// Serves one sender until it disconnects. There is no idle timeout between messages.
///
/// # Errors
/// Returns an error if the connection fails, the input is not RELP, or a message exceeds the memory
/// budget or times out.
pub async fn serve(
    service: &Service,
    stream: impl AsyncRead + AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut stream = BufReader::with_capacity(BUFFER_BYTES, stream);
    while let Some(input) = shutdown::unless_draining(stream.fill_buf()).await
        && !input?.is_empty()
    {
        let mut permit = service.memory.permit();
        let frames = timeout(IO_TIMEOUT, read_batch(&mut stream, &mut permit)).await??;
        let lines = frames.iter().filter(|frame| frame.command == "syslog");
        service.catch_up().await.map_err(io::Error::other)?;
        let arrival = Arrival {
            date: service.time(),
            cluster_time: unix_nanos(service.status().time),
            age_max: service.policy().keep.age,
        };
        let batches: Vec<_> = lines
            .clone()
            .map(|frame| syslog::batch(&frame.data, arrival))
            .collect();
        if !batches.is_empty() {
            // On failure, nothing is acknowledged, so the sender reconnects and resends the
            // messages.
            service.disk.admit().map_err(io::Error::other)?;
            let start = Instant::now();
            let push = service.push(service.command(batches));
            let pushed = service.unless_isolated(push).await;
            service.metrics.observe("relp", start.elapsed());
            let pushed = pushed.map_err(io::Error::other)?;
            if let Some(rejected) = pushed.map_err(io::Error::other)?.rejected_batch {
                // Acknowledge the stored messages, so that the sender resends only the rejected
                // messages.
                let stored = lines.take(rejected);
                let responses: String = stored.map(response_to).collect();
                stream.write_all(responses.as_bytes()).await?;
                stream.flush().await?;
                return Err(io::Error::other(StreamLimit));
            }
        }
        let responses: String = frames.iter().map(response_to).collect();
        stream.write_all(responses.as_bytes()).await?;
        stream.flush().await?;
        if frames.iter().any(|frame| frame.command == "close") {
            return Ok(());
        }
    }
    Ok(())
}

/// Reads the next message and any further messages that are already buffered, so that they can be
/// proposed as one command.
async fn read_batch(
    input: &mut BufReader<impl AsyncRead + Unpin>,
    permit: &mut MemoryPermit,
) -> io::Result<Vec<Frame>> {
    let mut frames = Vec::new();
    let mut bytes = 0;
    while !input.buffer().is_empty() && frames.len() < BATCH_MAX && bytes < BATCH_BYTES_MAX {
        if let Some(frame) = read_frame(input, permit).await? {
            bytes += frame.data.len();
            frames.push(frame);
        }
    }
    Ok(frames)
}

fn response_to(frame: &Frame) -> String {
    let number = &frame.number;
    match frame.command.as_str() {
        "open" => response(
            number,
            "200 OK\nrelp_version=0\nrelp_software=little-raft\ncommands=syslog\n",
        ),
        "syslog" => response(number, "200 OK"),
        "close" => format!("{number} rsp 0\n0 serverclose 0\n"),
        _ => response(number, "500 unknown command"),
    }
}

fn response(number: &str, text: &str) -> String {
    format!("{number} rsp {} {text}\n", text.len())
}

/// Reads a frame: transaction number, command, data length, data and trailing newline.
async fn read_frame(
    input: &mut (impl AsyncBufRead + Unpin),
    permit: &mut MemoryPermit,
) -> io::Result<Option<Frame>> {
    let Some((number, _)) = read_word(input).await? else {
        return Ok(None);
    };
    let (Some((command, _)), Some((length, end))) =
        (read_word(input).await?, read_word(input).await?)
    else {
        return Err(io::ErrorKind::UnexpectedEof.into());
    };
    let length = length
        .parse()
        .ok()
        .filter(|length| *length <= FRAME_BYTES_MAX);
    let length =
        length.ok_or_else(|| io::Error::other("invalid RELP frame: bad or excessive length"))?;
    let mut data = Vec::new();
    if end == b' ' {
        data = read_data(input, length, permit).await?;
        input.read_u8().await?;
    }
    Ok(Some(Frame {
        number,
        command,
        data,
    }))
}

/// Reads a frame's data. The memory budget is charged as the data arrives, rather than in advance
/// for the declared length.
async fn read_data(
    input: &mut (impl AsyncBufRead + Unpin),
    length: usize,
    permit: &mut MemoryPermit,
) -> io::Result<Vec<u8>> {
    let mut data = Vec::new();
    while data.len() < length {
        let buffer = input.fill_buf().await?;
        let count = buffer.len().min(length - data.len());
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        permit.grow(count).map_err(io::Error::other)?;
        data.extend_from_slice(&buffer[..count]);
        input.consume(count);
    }
    Ok(data)
}

/// Reads up to a space or newline, and returns the word and the delimiter.
async fn read_word(input: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Option<(String, u8)>> {
    let mut word = String::new();
    while !input.fill_buf().await?.is_empty() {
        match input.read_u8().await? {
            end @ (b' ' | b'\n') => return Ok(Some((word, end))),
            _ if word.len() > WORD_BYTES_MAX => {
                return Err(io::Error::other(
                    "invalid RELP frame: header field too long",
                ));
            }
            byte => word.push(byte.into()),
        }
    }
    Ok(None)
}
