//! An HTTP client that costs little, because it shares the cores with the replicas.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::runtime;
use tokio::task::JoinSet;

use crate::bench::Result;

/// The method with the path, and the body.
pub type Request = (String, String);

/// Returns the requests per second of `clients`, each of which sends at least one. `request`
/// receives an id that is unique to the client, and the number of its request.
pub fn rate(
    port: u16,
    clients: usize,
    time: Duration,
    request: impl Fn(u64, u64) -> Request + Send + Sync + 'static,
) -> Result<f64> {
    let request = Arc::new(request);
    let start = Instant::now();
    let client = || {
        let (request, id) = (request.clone(), fastrand::u64(..));
        async move {
            let mut stream = BufReader::new(TcpStream::connect(("127.0.0.1", port)).await?);
            stream.get_ref().set_nodelay(true)?;
            let mut count = 0;
            while count == 0 || start.elapsed() < time {
                count += 1;
                send(&mut stream, request(id, count)).await?;
            }
            Ok(count)
        }
    };
    let runtime = runtime::Builder::new_current_thread().enable_io().build()?;
    let counts = runtime.block_on(async {
        (0..clients).map(|_| client()).collect::<JoinSet<_>>().join_all().await
    });
    Ok(counts.into_iter().sum::<Result<u64>>()? as f64 / start.elapsed().as_secs_f64())
}

async fn send(stream: &mut BufReader<TcpStream>, (head, body): Request) -> Result<()> {
    let headers = format!("content-type: application/json\r\ncontent-length: {}", body.len());
    let request = format!("{head} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    while stream.read_line(&mut response).await? > "\r\n".len() {}
    if !response.starts_with("HTTP/1.1 200") {
        return Err(format!("{head} has failed: {response}").into());
    }
    let length = response.lines().find_map(|line| line.strip_prefix("content-length: "));
    stream.read_exact(&mut vec![0; length.ok_or("the response has no length")?.parse()?]).await?;
    Ok(())
}
