//! The `lease` command.

use clap::Subcommand;
use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::{
    LeaseGrantRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
};

use super::kv::send_request;
use super::renewal::Renewal;
use super::{ClientError, Endpoints, Kind, Printer};

/// The subcommands of `lease`.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum LeaseCommand {
    /// Grant a lease and print its ID.
    Grant {
        /// Time to live, in seconds.
        ttl: i64,
    },
    /// Revoke a lease and delete its keys.
    Revoke {
        /// Lease ID, in hexadecimal.
        #[arg(value_parser = id)]
        id: i64,
    },
    /// Print the remaining time to live of a lease.
    #[command(name = "timetolive")]
    TimeToLive {
        /// Lease ID, in hexadecimal.
        #[arg(value_parser = id)]
        id: i64,
        /// Also print the attached keys.
        #[arg(long)]
        keys: bool,
    },
    /// List all leases.
    List,
    /// Keep a lease alive until interrupted.
    KeepAlive {
        /// Lease ID, in hexadecimal.
        #[arg(value_parser = id)]
        id: i64,
        /// Renew the lease once and exit.
        #[arg(long)]
        once: bool,
    },
}

fn id(text: &str) -> Result<i64, String> {
    let id = i64::from_str_radix(text, 16);
    id.map_err(|error| format!("{error}; expected a hexadecimal ID, as printed by `lease list`"))
}

pub async fn lease(
    endpoints: &Endpoints,
    command: LeaseCommand,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    match command {
        LeaseCommand::Grant { ttl } => {
            let request = LeaseGrantRequest { ttl, id: 0 };
            let granted = send_request!(endpoints, Kind::Write, LeaseClient.lease_grant(request))?;
            printer.lease_granted(&granted)
        }
        LeaseCommand::Revoke { id } => {
            let request = LeaseRevokeRequest { id };
            let revoked = send_request!(endpoints, Kind::Write, LeaseClient.lease_revoke(request));
            let revoked = revoked.map_err(|error| error.with_arguments(format!("{id:016x}")))?;
            printer.done(format!("lease {id:016x} revoked"), &revoked.header)
        }
        LeaseCommand::TimeToLive { id, keys } => {
            let request = LeaseTimeToLiveRequest { id, keys };
            let response =
                send_request!(endpoints, Kind::Read, LeaseClient.lease_time_to_live(request))?;
            printer.lease_time_to_live(&response, keys)
        }
        LeaseCommand::List => {
            let request = LeaseLeasesRequest {};
            printer.leases(&send_request!(
                endpoints,
                Kind::Read,
                LeaseClient.lease_leases(request)
            )?)
        }
        LeaseCommand::KeepAlive { id, once } => keep_alive(endpoints, id, once, printer).await,
    }
}

async fn keep_alive(
    endpoints: &Endpoints,
    id: i64,
    once: bool,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let mut renewal = Renewal::new(endpoints, id);
    loop {
        let response = renewal.next().await?;
        if response.ttl > 0 {
            printer.lease_renewed(&response)?;
        } else if once {
            let status = tonic::Status::not_found("etcdserver: requested lease not found");
            return Err(ClientError::from(status).with_arguments(format!("{id:016x}")));
        } else {
            return printer.lease_expired(id);
        }
        if once {
            return Ok(());
        }
    }
}
