//! The connections of clients. The head of a request comes before its token is checked, so it has tight bounds.

use std::time::Duration;

use apps_group::{Port, WatchedStream};
use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;

/// A head that is unfinished after so many bytes is refused. The last read before that can bring some more.
const HEAD_MAX: usize = 64 << 10;
/// Time after which a connection ends on which no whole head has come.
pub const IDLE_MAX: Duration = Duration::from_secs(120);

/// Answers all clients of this port, for as long as the process runs.
pub async fn serve(mut port: Port, pages: Router) -> ! {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_MAX);
    http.max_buf_size(HEAD_MAX);
    loop {
        let (stream, _) = port.accept().await;
        // An answer in parts must not wait for acknowledgements. This fails only if the client has gone.
        let _ = stream.set_nodelay(true);
        let pages = TowerToHyperService::new(pages.clone());
        let stream = WatchedStream::new(stream);
        let hung_up = stream.hung_up();
        let connection = http.serve_connection(TokioIo::new(stream), pages);
        tokio::spawn(async {
            // Clients that vanish are no failure of ours.
            tokio::select! {
                _ = connection => {}
                () = hung_up => {}
            }
        });
    }
}
