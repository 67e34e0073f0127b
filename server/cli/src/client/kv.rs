//! The `put`, `get`, `del` and `status` commands.

use littleraft_api::etcdserverpb::RangeResponse;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Response;

use super::endpoints::clone_request;
use super::{
    ClientError, DeleteRangeRequest, Endpoints, Kind, Printer, PutRequest, RangeRequest,
    StatusRequest,
};

/// Sends a request to each endpoint in turn until one responds.
macro_rules! send_request {
    ($endpoints:expr, $kind:expr, $client:ident.$method:ident($request:expr)) => {{
        let request = $request;
        let send = |channel: $crate::client::credentials::AuthenticatedChannel| {
            let request = $crate::client::endpoints::clone_request(&request);
            async move {
                let response = $client::new(channel).$method(request).await;
                response.map(tonic::Response::into_inner)
            }
        };
        $endpoints.send_with_failover($kind, send).await
    }};
}
pub(super) use send_request;

pub async fn put(
    endpoints: &Endpoints,
    request: PutRequest,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let response = send_request!(endpoints, Kind::Write, KvClient.put(request))?;
    printer.put(&response)
}

pub async fn get(
    endpoints: &Endpoints,
    request: RangeRequest,
) -> Result<RangeResponse, ClientError> {
    let send_request = |channel| {
        let request = clone_request(&request);
        // Remove the response size limit. The limit protects against untrusted servers, which is
        // unnecessary here because the user chose this server.
        let mut client = KvClient::new(channel).max_decoding_message_size(usize::MAX);
        async move { client.range(request).await.map(Response::into_inner) }
    };
    endpoints.send_with_failover(Kind::Read, send_request).await
}

pub async fn del(
    endpoints: &Endpoints,
    request: DeleteRangeRequest,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let send_request = |channel| {
        let request = clone_request(&request);
        let mut client = KvClient::new(channel).max_decoding_message_size(usize::MAX);
        async move { client.delete_range(request).await.map(Response::into_inner) }
    };
    printer.del(&endpoints.send_with_failover(Kind::Write, send_request).await?)
}

pub async fn status(endpoints: &Endpoints, printer: &mut Printer) -> Result<(), ClientError> {
    let send_request = |channel| async move {
        let response = MaintenanceClient::new(channel).status(StatusRequest {}).await;
        response.map(Response::into_inner)
    };
    let (responses, outcome) = partition_results(endpoints.send_to_all(send_request).await);
    printer.status(&responses)?;
    outcome
}

/// Returns the successful responses, and an error that lists the endpoints that failed.
pub fn partition_results<T>(
    results: Vec<(String, Result<T, String>)>,
) -> (Vec<(String, T)>, Result<(), ClientError>) {
    let mut responses = Vec::new();
    let mut failed = Vec::new();
    for (endpoint, result) in results {
        match result {
            Ok(result) => responses.push((endpoint, result)),
            Err(reason) => failed.push(format!("{endpoint}: {reason}")),
        }
    }
    let outcome =
        if failed.is_empty() { Ok(()) } else { Err(ClientError::Unreachable(failed.join("; "))) };
    (responses, outcome)
}
