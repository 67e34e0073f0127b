//! One port for two protocols. The first byte tells them apart: RELP begins with a number, HTTP with a word. So a web page can't reach
//! RELP through a browser.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use apps_group::{Port, Seldom, WatchedStream};
use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::relp;
use crate::service::Service;

/// Time within which a message must arrive, and after which an idle connection of HTTP is closed. Clients in Go close theirs after 90
/// seconds, so none of their requests meets a closing connection.
pub const SILENCE_MAX: Duration = Duration::from_secs(120);
/// The largest head of a request, in bytes. Anybody can send one, also without a login.
const HEAD_BYTES_MAX: usize = 128 << 10;

/// Anybody can open a connection of syslog, and break it.
static BROKEN: Seldom = Seldom::every(Duration::from_secs(60));

/// Answers all who connect.
#[derive(Clone)]
pub struct Server {
    /// Takes the lines of RELP.
    pub service: Arc<Service>,
    /// Answers HTTP.
    pub router: Router,
    /// Whether RELP is left to senders on this machine, because it has no login.
    pub is_relp_local: bool,
}

impl Server {
    /// Accepts clients for as long as the process runs.
    ///
    /// # Errors
    /// If the listener can't be set up.
    pub async fn run(self, listener: TcpListener) -> io::Result<()> {
        let mut port = Port::new(listener)?;
        loop {
            let (stream, from) = port.accept().await;
            // An answer stays in memory until its client has read it. This fails only if the client has gone.
            #[cfg(target_os = "linux")]
            let _ = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(SILENCE_MAX));
            let stream = WatchedStream::new(stream);
            let hung_up = stream.hung_up();
            tokio::spawn(self.clone().answer(stream, from, hung_up));
        }
    }

    /// Answers one client until it goes, or is silent for too long. A request of HTTP also ends with `hung_up`.
    pub async fn answer(
        self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        from: SocketAddr,
        hung_up: impl Future<Output = ()>,
    ) {
        // Reads that are larger than this buffer go past it.
        let mut stream = BufReader::with_capacity(1, stream);
        let Ok(Ok([first])) = timeout(SILENCE_MAX, stream.fill_buf()).await else {
            return;
        };
        if !first.is_ascii_digit() {
            let mut http = http1::Builder::new();
            http.timer(TokioTimer::new())
                .header_read_timeout(SILENCE_MAX)
                .max_buf_size(HEAD_BYTES_MAX);
            let router = TowerToHyperService::new(self.router);
            let connection = http.serve_connection(TokioIo::new(stream), router);
            // Clients that vanish are no failure of ours.
            tokio::select! {
                _ = connection.with_upgrades() => {}
                () = hung_up => {}
            }
        } else if self.is_relp_local && !from.ip().to_canonical().is_loopback() {
            BROKEN.say(format_args!(
                "{from} sends syslog, which has no login, so it must come from here"
            ));
        } else if let Err(error) = relp::serve(&self.service, stream).await {
            BROKEN.say(format_args!("the connection of {from} ends: {error}"));
        }
    }
}
