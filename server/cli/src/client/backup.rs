//! Downloads backups.

use bytes::Bytes;
use littleraft_api::etcdserverpb::SnapshotRequest;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Response;

use super::{ClientError, Connection, Endpoints, Kind, runtime};
use crate::progress;

/// Downloads a backup from a running server and passes each chunk to `on_chunk`.
///
/// # Errors
/// Returns an error if the download fails or `on_chunk` returns an error.
pub fn receive_backup<E: From<ClientError>>(
    connection: &Connection,
    mut on_chunk: impl FnMut(Bytes) -> Result<(), E>,
) -> Result<(), E> {
    let runtime = runtime().map_err(ClientError::from)?;
    runtime.block_on(async {
        let endpoints = Endpoints::new(connection)?;
        let send_request = |channel| async move {
            let mut client = MaintenanceClient::new(channel);
            let chunks = client.snapshot(SnapshotRequest {}).await;
            chunks.map(Response::into_inner)
        };
        let mut chunks = endpoints.send_with_failover(Kind::Read, send_request).await?;
        let bar = progress::bytes("saving", 0);
        loop {
            let chunk = endpoints.with_timeout(chunks.message()).await;
            let Some(chunk) = chunk.map_err(ClientError::from)? else {
                return Ok(());
            };
            bar.inc(chunk.blob.len() as u64);
            bar.set_length(bar.position() + chunk.remaining_bytes);
            on_chunk(chunk.blob)?;
        }
    })
}
