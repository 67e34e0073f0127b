//! Downloads backups.

use bytes::Bytes;
use little_raft_api::etcdserverpb::SnapshotRequest;
use little_raft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Response;

use super::{ClientError, Connection, Endpoints, Kind, runtime};
use crate::progress;

/// Downloads a backup from a running server and passes each chunk to `take`.
///
/// # Errors
/// Returns an error if the download fails or `take` returns an error.
pub fn receive_backup<E: From<ClientError>>(
    connection: &Connection,
    mut take: impl FnMut(Bytes) -> Result<(), E>,
) -> Result<(), E> {
    let runtime = runtime().map_err(ClientError::from)?;
    runtime.block_on(async {
        let endpoints = Endpoints::new(connection)?;
        let call = |channel| async move {
            let mut client = MaintenanceClient::new(channel);
            let pieces = client.snapshot(SnapshotRequest {}).await;
            pieces.map(Response::into_inner)
        };
        let mut pieces = endpoints.first(Kind::Read, call).await?;
        let bar = progress::bytes("saving", 0);
        loop {
            let piece = endpoints.timed(Kind::Read, pieces.message()).await;
            let Some(piece) = piece.map_err(ClientError::from)? else {
                return Ok(());
            };
            bar.inc(piece.blob.len() as u64);
            bar.set_length(bar.position() + piece.remaining_bytes);
            take(piece.blob)?;
        }
    })
}
