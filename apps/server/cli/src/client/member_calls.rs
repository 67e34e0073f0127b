//! The `member`, `move-leader` and `timing` commands.

use littleraft_api::etcdserverpb::cluster_client::ClusterClient;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::{MemberListRequest, MoveLeaderRequest, StatusResponse};
use littleraft_api::group::GetTimingRequest;
use littleraft_api::group::priorities_client::PrioritiesClient;
use littleraft_api::group::timing_client::TimingClient;
use littleraft_api::group::witnesses_client::WitnessesClient;
use tonic::Response;

use super::calls::send_request;
use super::member_args::{AddArgs, MemberCommand, TimingCommand};
use super::{ClientError, Endpoints, Kind, Printer, StatusRequest};

pub async fn member(
    endpoints: &Endpoints,
    command: MemberCommand,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let arguments = command.arguments();
    let changed = change(endpoints, command, printer).await;
    changed.map_err(|error| error.about(arguments))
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
            let answer =
                send_request!(endpoints, Kind::Write, ClusterClient.member_remove(request))?;
            printer.member_changed(args.id()?, "removed from", &answer.header, &answer.members)
        }
        MemberCommand::Promote(args) => {
            let request = args.promote()?;
            let answer = send_request!(
                endpoints,
                Kind::Write,
                ClusterClient.member_promote(request)
            )?;
            printer.member_changed(args.id()?, "promoted in", &answer.header, &answer.members)
        }
        MemberCommand::SetPriority(args) => {
            let request = args.request()?;
            let answer = send_request!(endpoints, Kind::Write, PrioritiesClient.set(request))?;
            printer.member_changed(request.id, "updated in", &answer.header, &answer.members)
        }
        MemberCommand::Update(args) => {
            let request = args.request()?;
            let id = request.id;
            let answer =
                send_request!(endpoints, Kind::Write, ClusterClient.member_update(request))?;
            printer.member_changed(id, "updated in", &answer.header, &answer.members)
        }
    }
}

async fn add(
    endpoints: &Endpoints,
    args: &AddArgs,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let answer = if args.witness {
        send_request!(
            endpoints,
            Kind::Write,
            WitnessesClient.add(args.witness_request())
        )?
    } else {
        send_request!(
            endpoints,
            Kind::Write,
            ClusterClient.member_add(args.request())
        )?
    };
    printer.member_added(&args.name, &answer)
}

pub async fn list(endpoints: &Endpoints, printer: &mut Printer) -> Result<(), ClientError> {
    let request = MemberListRequest { linearizable: true };
    let answer = send_request!(endpoints, Kind::Read, ClusterClient.member_list(request))?;
    printer.members(&answer)
}

pub async fn move_leader(
    endpoints: &Endpoints,
    request: MoveLeaderRequest,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let (endpoint, leader) = leader(endpoints).await?;
    let to = request.target_id;
    let at_leader = endpoints.only(&endpoint);
    let moved = send_request!(
        at_leader,
        Kind::Write,
        MaintenanceClient.move_leader(request)
    );
    moved.map_err(|error| error.about(format!("{to:x}")))?;
    printer.leader_moved(leader, to)
}

/// Returns the endpoint and ID of the leader. Only the leader can transfer leadership.
async fn leader(endpoints: &Endpoints) -> Result<(String, u64), ClientError> {
    let call = |channel| async move {
        let mut client = MaintenanceClient::new(channel);
        let answer = client.status(StatusRequest {}).await;
        answer.map(Response::into_inner)
    };
    let own_id =
        |answer: &StatusResponse| answer.header.as_ref().map_or(0, |header| header.member_id);
    let mut failures = Vec::new();
    for (endpoint, answer) in endpoints.each(call).await {
        match answer {
            Ok(answer) if answer.leader != 0 && own_id(&answer) == answer.leader => {
                return Ok((endpoint, answer.leader));
            }
            Ok(_) => failures.push(format!("{endpoint} is not the leader")),
            Err(reason) => failures.push(format!("{endpoint}: {reason}")),
        }
    }
    let failures = failures.join(", ");
    Err(ClientError::NoLeaderGiven(failures))
}

pub async fn timing(
    endpoints: &Endpoints,
    command: TimingCommand,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let answer = match command {
        TimingCommand::Get => {
            send_request!(endpoints, Kind::Read, TimingClient.get(GetTimingRequest {}))?
        }
        TimingCommand::Set(args) => {
            send_request!(endpoints, Kind::Write, TimingClient.set(args.request()))?
        }
    };
    printer.timing(&answer)
}
