//! Command-line arguments, compatible with etcdctl's, and their conversion to requests.

use std::ffi::{OsStr, OsString};
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use littleraft_api::etcdserverpb::range_request;

use super::credentials::Credentials;
use super::lease::LeaseCommand;
use super::maintenance::{AlarmCommand, CompactionArgs, EndpointCommand};
use super::member_args::{IdArgs, MemberCommand, TimingCommand};
use super::tls::TlsArgs;
use super::watch::WatchArgs;
use super::{ClientError, DeleteRangeRequest, PutRequest, RangeRequest};
use crate::times::seconds;

/// Global options for the connection and the output format.
#[derive(Args, Clone, Debug)]
pub struct Connection {
    /// Comma-separated list of endpoints; the first one that responds is used.
    #[arg(
        long,
        env = "ETCDCTL_ENDPOINTS",
        global = true,
        default_value = "127.0.0.1:2379",
        help_heading = "Connection options"
    )]
    pub endpoints: Vec<String>,
    /// The TLS options.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// The authentication options.
    #[command(flatten)]
    pub credentials: Credentials,
    /// Output format.
    #[arg(long, short, global = true, value_enum, default_value = "simple")]
    #[arg(help_heading = "Output options")]
    pub write_out: OutputFormat,
    /// Print keys and values in hexadecimal, like \x6b\x65\x79 (does not affect JSON).
    #[arg(long, global = true, help_heading = "Output options")]
    pub hex: bool,
    /// Timeout for establishing a connection.
    #[arg(long, global = true, default_value = "2s", value_parser = seconds)]
    #[arg(help_heading = "Connection options")]
    pub dial_timeout: Duration,
    /// Timeout for each request.
    #[arg(long, global = true, default_value = "5s", value_parser = seconds)]
    #[arg(help_heading = "Connection options")]
    pub command_timeout: Duration,
}

impl Connection {
    /// Returns the default options for `endpoints`, without certificates or credentials.
    pub fn to(endpoints: Vec<String>) -> Self {
        Self {
            endpoints,
            tls: TlsArgs {
                cacert: None,
                cert: None,
                key: None,
                insecure_skip_tls_verify: false,
                insecure_transport: true,
            },
            credentials: Credentials { user: None, password: None, token: None },
            write_out: OutputFormat::Simple,
            hex: false,
            dial_timeout: Duration::from_secs(2),
            command_timeout: Duration::from_secs(5),
        }
    }
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// The default format of etcdctl.
    Simple,
    /// One JSON object, with base64-encoded keys and values.
    Json,
    /// A table (only for member and endpoint commands).
    Table,
}

/// The commands that send requests to a running server.
#[derive(Clone, Debug, Subcommand)]
pub enum ClientCommand {
    /// Set the value of a key. If the value is omitted, it is read from standard input.
    Put(PutArgs),
    /// Get a key or a range of keys.
    Get(GetArgs),
    /// Delete a key or a range of keys.
    Del(DelArgs),
    /// Watch a key or a range of keys, and print each change until interrupted.
    Watch(WatchArgs),
    /// Grant, list, renew and revoke leases.
    #[command(subcommand)]
    Lease(LeaseCommand),
    /// Print the status of each endpoint.
    Status,
    /// Print the health, status or checksum of each endpoint.
    #[command(subcommand)]
    Endpoint(EndpointCommand),
    /// List or disarm alarms.
    #[command(subcommand)]
    Alarm(AlarmCommand),
    /// Discard the key history before a revision.
    #[command(visible_alias = "compact")]
    Compaction(CompactionArgs),
    /// Release unused disk space on each endpoint, without blocking reads or writes.
    Defrag,
    /// List the members of the cluster, like `member list`.
    Members,
    /// Manage cluster membership.
    #[command(subcommand)]
    Member(MemberCommand),
    /// Transfer leadership to another voter; the leader must be among the endpoints.
    MoveLeader(IdArgs),
    /// Print or change the cluster-wide heartbeat interval and election timeout.
    // Listed last in `--help`.
    #[command(subcommand, display_order = 100)]
    Timing(TimingCommand),
}

/// The arguments of `put`.
#[derive(Args, Clone, Debug)]
pub struct PutArgs {
    key: OsString,
    value: Option<OsString>,
    /// Also print the previous value.
    #[arg(long)]
    prev_kv: bool,
    /// Keep the current value.
    #[arg(long)]
    ignore_value: bool,
    /// Keep the current lease.
    #[arg(long)]
    ignore_lease: bool,
    /// ID of the lease to attach to the key, in hexadecimal.
    #[arg(long, default_value = "0")]
    lease: String,
}

impl PutArgs {
    pub fn request(self) -> Result<PutRequest, ClientError> {
        let value = match self.value {
            Some(value) => value.into_vec(),
            None if self.ignore_value => Vec::new(),
            None => {
                let mut value = Vec::new();
                if io::stdin().read_to_end(&mut value)? == 0 {
                    return Err(ClientError::Usage(format!(
                        "put {}: no value was given and standard input is empty; pass '' to store \
                         an empty value",
                        self.key.display()
                    )));
                }
                value
            }
        };
        let lease = i64::from_str_radix(&self.lease, 16).map_err(|_| {
            ClientError::Usage(format!("--lease: {:?} is not a hexadecimal number", self.lease))
        })?;
        Ok(PutRequest {
            key: self.key.into_vec().into(),
            value: value.into(),
            lease,
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }
}

/// The arguments of `get`.
#[derive(Args, Clone, Debug)]
pub struct GetArgs {
    key: OsString,
    range_end: Option<OsString>,
    /// Get all keys with this prefix.
    #[arg(long)]
    prefix: bool,
    /// Get all keys greater than or equal to this key.
    #[arg(long)]
    from_key: bool,
    /// Revision to read at (0 for the latest).
    #[arg(long, default_value_t = 0)]
    rev: i64,
    #[arg(long, value_enum, ignore_case = true)]
    order: Option<Order>,
    #[arg(long, value_enum, ignore_case = true)]
    sort_by: Option<SortBy>,
    /// Maximum number of keys to return (0 for no limit).
    #[arg(long, default_value_t = 0)]
    limit: i64,
    /// Consistency level: l (linearizable) or s (serializable, may be stale).
    #[arg(long, value_parser = ["l", "s"], default_value = "l")]
    consistency: String,
    /// Print only keys.
    #[arg(long)]
    keys_only: bool,
    /// Print only the number of keys.
    #[arg(long)]
    pub count_only: bool,
    /// Print only values.
    #[arg(long)]
    pub print_value_only: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Order {
    Ascend,
    Descend,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum SortBy {
    Create,
    Key,
    Modify,
    Value,
    Version,
}

impl GetArgs {
    /// Builds the range request, or returns an error if the flags conflict.
    pub(super) fn request(&self) -> Result<RangeRequest, ClientError> {
        if self.keys_only && self.count_only {
            return Err(ClientError::Usage(
                "--keys-only and --count-only cannot be used together".into(),
            ));
        }
        let (key, range_end) =
            range(&self.key, self.range_end.as_deref(), self.prefix, self.from_key)?;
        let sort_target = match self.sort_by {
            None | Some(SortBy::Key) => range_request::SortTarget::Key,
            Some(SortBy::Create) => range_request::SortTarget::Create,
            Some(SortBy::Modify) => range_request::SortTarget::Mod,
            Some(SortBy::Value) => range_request::SortTarget::Value,
            Some(SortBy::Version) => range_request::SortTarget::Version,
        };
        let sort_order = match self.order {
            None => range_request::SortOrder::None,
            Some(Order::Ascend) => range_request::SortOrder::Ascend,
            Some(Order::Descend) => range_request::SortOrder::Descend,
        };
        Ok(RangeRequest {
            key,
            range_end,
            revision: self.rev,
            limit: self.limit,
            sort_order: sort_order.into(),
            sort_target: sort_target.into(),
            serializable: self.consistency == "s",
            keys_only: self.keys_only,
            count_only: self.count_only,
            ..RangeRequest::default()
        })
    }
}

/// The arguments of `del`.
#[derive(Args, Clone, Debug)]
pub struct DelArgs {
    key: OsString,
    range_end: Option<OsString>,
    /// Delete all keys with this prefix.
    #[arg(long)]
    prefix: bool,
    /// Delete all keys greater than or equal to this key.
    #[arg(long)]
    from_key: bool,
    /// Also print the deleted keys and values.
    #[arg(long)]
    prev_kv: bool,
}

impl DelArgs {
    pub fn request(&self) -> Result<DeleteRangeRequest, ClientError> {
        let (key, range_end) =
            range(&self.key, self.range_end.as_deref(), self.prefix, self.from_key)?;
        Ok(DeleteRangeRequest { key, range_end, prev_kv: self.prev_kv })
    }
}

pub(super) fn range(
    key: &OsStr,
    end: Option<&OsStr>,
    prefix: bool,
    from_key: bool,
) -> Result<(Bytes, Bytes), ClientError> {
    if u8::from(end.is_some()) + u8::from(prefix) + u8::from(from_key) > 1 {
        let text = "a range end, --prefix and --from-key are mutually exclusive".to_owned();
        return Err(ClientError::Usage(text));
    }
    let zero = Bytes::from_static(&[0]);
    // If the start key of a range is empty, the range starts at the smallest possible key.
    let first = if key.is_empty() && (prefix || from_key) {
        zero.clone()
    } else {
        Bytes::copy_from_slice(key.as_bytes())
    };
    let end = match end {
        Some(end) => Bytes::copy_from_slice(end.as_bytes()),
        None if from_key => zero,
        None if prefix => prefix_end(key.as_bytes()),
        None => Bytes::new(),
    };
    Ok((first, end))
}

/// Returns the exclusive end of the range of keys that start with `prefix`.
fn prefix_end(prefix: &[u8]) -> Bytes {
    match prefix.iter().rposition(|byte| *byte < 0xff) {
        Some(last) => {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end.into()
        }
        None => Bytes::from_static(&[0]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_end_follows_last_matching_key() {
        assert_eq!(prefix_end(b"ab"), &b"ac"[..]);
        assert_eq!(prefix_end(b"a\xff"), &b"b"[..]);
        assert_eq!(prefix_end(b"\xff\xff"), &b"\0"[..]);
        assert_eq!(prefix_end(b""), &b"\0"[..]);
    }
}
