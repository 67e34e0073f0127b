//! The `member`, `move-leader` and `timing` commands.

use littleraft_api::etcdserverpb::cluster_client::ClusterClient;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::{MemberListRequest, MoveLeaderRequest, StatusResponse};
use littleraft_api::group::GetTimingRequest;
use littleraft_api::group::priorities_client::PrioritiesClient;
use littleraft_api::group::timing_client::TimingClient;
use littleraft_api::group::witnesses_client::WitnessesClient;
use tonic::Response;

use super::kv::send_request;
use super::member_args::{AddArgs, MemberCommand, TimingCommand};
use super::{ClientError, Endpoints, Kind, Printer, StatusRequest};

pub async fn member(
    endpoints: &Endpoints,
    command: MemberCommand,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let arguments = command.arguments();
    let changed = change(endpoints, command, printer).await;
    changed.map_err(|error| match error {
        ClientError::UnknownOutcome(cause) => ClientError::UnknownMembership(cause),
        _ => error.with_arguments(arguments),
    })
}

async fn change(
    endpoints: &Endpoints,
    command: MemberCommand,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    match command {
        MemberCommand::Add(args) => add(endpoints, &args, printer).await,
        MemberCommand::List => list(endpoints, printer).await,
        MemberCommand::Remove(args) => {
            let request = args.remove()?;
            let response =
                send_request!(endpoints, Kind::Write, ClusterClient.member_remove(request))?;
            printer.member_changed(args.id()?, "removed from", &response.header, &response.members)
        }
        MemberCommand::Promote(args) => {
            let request = args.promote()?;
            let response =
                send_request!(endpoints, Kind::Write, ClusterClient.member_promote(request))?;
            printer.member_changed(args.id()?, "promoted in", &response.header, &response.members)
        }
        MemberCommand::SetPriority(args) => {
            let request = args.request()?;
            let response = send_request!(endpoints, Kind::Write, PrioritiesClient.set(request))?;
            printer.member_changed(request.id, "updated in", &response.header, &response.members)
        }
        MemberCommand::Update(args) => {
            let request = args.request()?;
            let id = request.id;
            let response =
                send_request!(endpoints, Kind::Write, ClusterClient.member_update(request))?;
            printer.member_changed(id, "updated in", &response.header, &response.members)
        }
    }
}

async fn add(
    endpoints: &Endpoints,
    args: &AddArgs,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let response = if args.witness {
        send_request!(endpoints, Kind::Write, WitnessesClient.add(args.witness_request()))?
    } else {
        send_request!(endpoints, Kind::Write, ClusterClient.member_add(args.request()))?
    };
    printer.member_added(&args.name, &response)
}

pub async fn list(endpoints: &Endpoints, printer: &mut Printer) -> Result<(), ClientError> {
    let request = MemberListRequest { linearizable: true };
    let response = send_request!(endpoints, Kind::Read, ClusterClient.member_list(request))?;
    printer.members(&response)
}

pub async fn move_leader(
    endpoints: &Endpoints,
    request: MoveLeaderRequest,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let (endpoint, leader) = leader(endpoints).await?;
    let to = request.target_id;
    let leader_endpoint = endpoints.only(&endpoint);
    let moved = send_request!(leader_endpoint, Kind::Write, MaintenanceClient.move_leader(request));
    moved.map_err(|error| error.with_arguments(format!("{to:x}")))?;
    printer.leader_moved(leader, to)
}

/// Returns the endpoint and ID of the leader. Only the leader can transfer leadership.
async fn leader(endpoints: &Endpoints) -> Result<(String, u64), ClientError> {
    let send_request = |channel| async move {
        let mut client = MaintenanceClient::new(channel);
        let response = client.status(StatusRequest {}).await;
        response.map(Response::into_inner)
    };
    let member_id =
        |response: &StatusResponse| response.header.as_ref().map_or(0, |header| header.member_id);
    let mut failures = Vec::new();
    for (endpoint, response) in endpoints.send_to_all(send_request).await {
        match response {
            Ok(response) if response.leader != 0 && member_id(&response) == response.leader => {
                return Ok((endpoint, response.leader));
            }
            Ok(_) => failures.push(format!("{endpoint} is not the leader")),
            Err(reason) => failures.push(format!("{endpoint}: {reason}")),
        }
    }
    let failures = failures.join(", ");
    Err(ClientError::NoLeaderEndpoint(failures))
}

pub async fn timing(
    endpoints: &Endpoints,
    command: TimingCommand,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let response = match command {
        TimingCommand::Get => {
            send_request!(endpoints, Kind::Read, TimingClient.get(GetTimingRequest {}))?
        }
        TimingCommand::Set(args) => {
            send_request!(endpoints, Kind::Write, TimingClient.set(args.request()))?
        }
    };
    printer.timing(&response)
}
