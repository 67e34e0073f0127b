//! The `elect` command.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use bytes::Bytes;
use clap::Args;
use littleraft_api::election::election_client::ElectionClient;
use littleraft_api::election::{CampaignRequest, LeaderRequest};
use littleraft_api::etcdserverpb::RangeResponse;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use tonic::{Request, Response};

use super::calls::send_request;
use super::credentials::Connected;
use super::endpoints::{PAUSE, is_lost, until_answered};
use super::session::{Session, Signals};
use super::{ClientError, Endpoints, Kind, Printer, RangeRequest};

/// The session TTL in seconds. If this client fails, another candidate is elected once the session
/// expires.
const TTL: i64 = 60;

/// The arguments of `elect`.
#[derive(Args, Clone, Debug)]
pub struct ElectArgs {
    /// Name of the election.
    name: OsString,
    /// Value to publish while this client is the leader.
    #[arg(required_unless_present = "listen", conflicts_with = "listen")]
    value: Option<OsString>,
    /// Observe the election without campaigning, and print each leader change.
    #[arg(long, short)]
    listen: bool,
}

pub async fn elect(
    endpoints: &Endpoints,
    args: ElectArgs,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let name = Bytes::from(args.name.into_vec());
    let Some(value) = args.value else {
        let mut signals = Signals::catch()?;
        return tokio::select! {
            ended = observe(endpoints, name, printer) => ended,
            _ = signals.next() => Ok(()),
        };
    };
    let mut session = Session::begin(endpoints, TTL).await?;
    let request = CampaignRequest {
        name,
        lease: session.lease,
        value: value.into_vec().into(),
    };
    let done = lead(endpoints, &mut session, request, printer).await;
    let resigned = session.end().await;
    done.and(resigned)
}

async fn lead(
    endpoints: &Endpoints,
    session: &mut Session,
    request: CampaignRequest,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let without_timeout = endpoints.without_timeout();
    // Retrying with the same lease keeps the client's position in the queue.
    let wait = async || {
        send_request!(
            without_timeout,
            Kind::Read,
            ElectionClient.campaign(request.clone())
        )
    };
    let elected = session.turn(until_answered(wait)).await?;
    let own = RangeRequest {
        key: elected.leader.unwrap_or_default().key,
        ..RangeRequest::default()
    };
    printer.get(&send_request!(endpoints, Kind::Read, KvClient.range(own))?)?;
    session.hold().await
}

/// Prints each new leader or leader value, failing over to another endpoint if the connection is
/// lost.
async fn observe(
    endpoints: &Endpoints,
    name: Bytes,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    // etcd does not respond until the election has a leader.
    let without_timeout = endpoints.without_timeout();
    let call = |channel: Connected| {
        let mut request = Request::new(LeaderRequest { name: name.clone() });
        // A member without a leader would send no events. The `hasleader` metadata makes such a
        // member reject the request instead, so that the client can fail over.
        let yes = "true".parse().expect("literal should be valid metadata");
        request.metadata_mut().insert("hasleader", yes);
        async move {
            let answers = ElectionClient::new(channel).observe(request).await;
            answers.map(Response::into_inner)
        }
    };
    let open = async || without_timeout.first(Kind::Read, call).await;
    let (mut leaders, mut shown) = (open().await?, 0);
    loop {
        match leaders.message().await {
            Ok(Some(answer)) => {
                // After a failover, the new stream first reports the current leader. Skip that
                // leader if it has already been printed.
                let news = answer.kv.filter(|kv| kv.mod_revision > shown);
                let Some(kv) = news else { continue };
                shown = kv.mod_revision;
                printer.get(&RangeResponse {
                    header: answer.header,
                    kvs: vec![kv],
                    ..RangeResponse::default()
                })?;
            }
            Err(status) if !is_lost(&status) => return Err(status.into()),
            Ok(None) | Err(_) => {
                tokio::time::sleep(PAUSE).await;
                leaders = until_answered(open).await?;
            }
        }
    }
}
