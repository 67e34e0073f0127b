//! Maintenance commands: `endpoint`, `alarm`, `defrag` and `compaction`.

use std::time::Instant;

use clap::{Args, Subcommand};
use littleraft_api::etcdserverpb::alarm_request::AlarmAction;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::{
    AlarmRequest, CompactionRequest, DefragmentRequest, HashKvRequest,
};
use tonic::Response;

use super::kv::{self, partition_results, send_request};
use super::{ClientError, Endpoints, Kind, Printer, RangeRequest};
use crate::progress;

/// The subcommands of `endpoint`.
#[derive(Clone, Debug, Subcommand)]
pub enum EndpointCommand {
    /// Check the health of each endpoint and print its response time.
    Health,
    /// Print the status of each endpoint, like `status`.
    Status,
    /// Print a hash of each endpoint's key history. Hashes over the same revisions should match.
    Hashkv(HashArgs),
}

/// The arguments of `endpoint hashkv`.
#[derive(Args, Clone, Debug)]
pub struct HashArgs {
    /// Last revision to include in the hash (0 for the latest).
    #[arg(long, default_value_t = 0)]
    rev: i64,
}

/// The subcommands of `alarm`.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum AlarmCommand {
    /// List the alarms of all endpoints.
    List,
    /// Disarm the alarms whose cause has been resolved, and print them.
    Disarm,
}

pub async fn endpoint(
    endpoints: &Endpoints,
    command: EndpointCommand,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    match command {
        EndpointCommand::Health => health(endpoints, printer).await,
        EndpointCommand::Status => kv::status(endpoints, printer).await,
        EndpointCommand::Hashkv(args) => hashes(endpoints, args.rev, printer).await,
    }
}

async fn health(endpoints: &Endpoints, printer: &mut Printer) -> Result<(), ClientError> {
    let send_request = |channel| async move {
        let started_at = Instant::now();
        let request = RangeRequest { key: "health".into(), ..RangeRequest::default() };
        KvClient::new(channel).range(request).await?;
        Ok(started_at.elapsed())
    };
    let (healthy, outcome) = partition_results(endpoints.send_to_all(send_request).await);
    printer.health(&healthy)?;
    outcome
}

async fn hashes(
    endpoints: &Endpoints,
    revision: i64,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let send_request = |channel| async move {
        let request = HashKvRequest { revision };
        let response = MaintenanceClient::new(channel).hash_kv(request).await;
        response.map(Response::into_inner)
    };
    let (hashes, outcome) = partition_results(endpoints.send_to_all(send_request).await);
    printer.hashes(&hashes)?;
    outcome
}

/// Lists or disarms alarms on every endpoint, because alarms are local to each member.
pub async fn alarm(
    endpoints: &Endpoints,
    command: AlarmCommand,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let action = match command {
        AlarmCommand::List => AlarmAction::Get,
        AlarmCommand::Disarm => AlarmAction::Deactivate,
    };
    let request = AlarmRequest { action: action.into(), ..AlarmRequest::default() };
    let send_request = |channel| async move {
        let response = MaintenanceClient::new(channel).alarm(request).await;
        response.map(|response| response.into_inner().alarms)
    };
    let (alarms, outcome) = partition_results(endpoints.send_to_all(send_request).await);
    let alarms: Vec<_> = alarms.into_iter().flat_map(|(_, alarms)| alarms).collect();
    printer.alarms(&alarms)?;
    outcome
}

pub async fn defrag(endpoints: &Endpoints, printer: &mut Printer) -> Result<(), ClientError> {
    let send_request = |channel| async move {
        let mut client = MaintenanceClient::new(channel);
        client.defragment(DefragmentRequest {}).await
    };
    let spinner = progress::busy("defragmenting");
    let (defragmented, outcome) = partition_results(endpoints.send_to_all(send_request).await);
    drop(spinner);
    for (endpoint, _) in defragmented {
        printer.defragmented(&endpoint)?;
    }
    outcome
}

/// The arguments of `compaction`.
#[derive(Args, Clone, Copy, Debug)]
pub struct CompactionArgs {
    /// Oldest revision to keep.
    revision: i64,
    /// Wait until the older revisions have been removed from disk.
    #[arg(long)]
    physical: bool,
}

pub async fn compact(
    endpoints: &Endpoints,
    args: CompactionArgs,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let CompactionArgs { revision, physical } = args;
    let request = CompactionRequest { revision, physical };
    let spinner = progress::busy("compacting");
    send_request!(endpoints, Kind::Write, KvClient.compact(request))?;
    drop(spinner);
    printer.compacted(revision)
}
