//! Arguments, named like etcdctl's, and the requests made from them.

use std::ffi::{OsStr, OsString};
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use little_raft_api::etcdserverpb::range_request;

use super::auth_calls::AuthCommand;
use super::check::CheckCommand;
use super::credentials::Credentials;
use super::elect_calls::ElectArgs;
use super::lease_calls::LeaseCommand;
use super::lock_calls::LockArgs;
use super::maintenance_calls::{AlarmCommand, CompactionArgs, EndpointCommand};
use super::member_args::{IdArgs, MemberCommand, TimingCommand};
use super::role_calls::RoleCommand;
use super::tls::TlsArgs;
use super::user_calls::UserCommand;
use super::watch_calls::WatchArgs;
use super::{ClientError, DeleteRangeRequest, PutRequest, RangeRequest};
use crate::times::seconds;

/// The options for reaching a server and for printing.
#[derive(Args, Clone, Debug)]
pub struct Connection {
    /// Servers to ask, separated by commas; the first that answers is used.
    #[arg(
        long,
        env = "ETCDCTL_ENDPOINTS",
        global = true,
        default_value = "127.0.0.1:2379",
        value_delimiter = ','
    )]
    pub endpoints: Vec<String>,
    /// The options for TLS.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// The options for servers that ask who the user is.
    #[command(flatten)]
    pub credentials: Credentials,
    /// Output format.
    #[arg(long, short, global = true, value_enum, default_value = "simple")]
    pub write_out: OutputFormat,
    /// Print keys and values in hexadecimal, like \x6b\x65\x79; no effect on JSON.
    #[arg(long, global = true)]
    pub hex: bool,
    /// Seconds to wait for a connection.
    #[arg(long, global = true, default_value = "2s", value_parser = seconds)]
    pub dial_timeout: Duration,
    /// Seconds to wait for an answer.
    #[arg(long, global = true, default_value = "5s", value_parser = seconds)]
    pub command_timeout: Duration,
}

impl Connection {
    /// Returns the options for these servers, which ask for nothing.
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
            credentials: Credentials {
                user: None,
                password: None,
                token: None,
            },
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
    /// One JSON object; keys and values in base64.
    Json,
    /// A table; only for status and members.
    Table,
}

/// The commands that talk to a server.
#[derive(Clone, Debug, Subcommand)]
pub enum ClientCommand {
    /// Put a value; read it from standard input if it isn't given.
    Put(PutArgs),
    /// Get a key or a range of keys.
    Get(GetArgs),
    /// Delete a key or a range of keys.
    Del(DelArgs),
    /// Run a transaction from standard input: compares, a blank line, operations if they hold, a blank line,
    /// operations if not, a blank line.
    Txn(TxnArgs),
    /// Print each change of a key or a range of keys, until you stop it.
    Watch(WatchArgs),
    /// Create, list, keep alive and end leases.
    #[command(subcommand)]
    Lease(LeaseCommand),
    /// Hold a lock while a command runs, or until you stop this.
    Lock(LockArgs),
    /// Take part in an election, and lead until you stop this.
    Elect(ElectArgs),
    /// Create, change, list and delete users.
    #[command(subcommand)]
    User(UserCommand),
    /// Create, change, list and delete roles, which say what users may do.
    #[command(subcommand)]
    Role(RoleCommand),
    /// Let only known users in, or everybody.
    #[command(subcommand)]
    Auth(AuthCommand),
    /// Print the status of each endpoint.
    Status,
    /// Print the health, status or checksum of each endpoint.
    #[command(subcommand)]
    Endpoint(EndpointCommand),
    /// Print or end the alarms of the endpoints.
    #[command(subcommand)]
    Alarm(AlarmCommand),
    /// Check how fast the servers are.
    #[command(subcommand)]
    Check(CheckCommand),
    /// Forget the history before a revision.
    #[command(visible_alias = "compact")]
    Compaction(CompactionArgs),
    /// Make the endpoints' files as small as their data allows. Reads and writes go on meanwhile.
    Defrag,
    /// List the members of the cluster, like `member list`.
    Members,
    /// Change the members of the cluster.
    #[command(subcommand)]
    Member(MemberCommand),
    /// Transfer leadership to another voter; the leader must be among the endpoints.
    MoveLeader(IdArgs),
    /// Print or change the timeouts of the whole cluster.
    // The help lists it behind the program's other commands.
    #[command(subcommand, display_order = 100)]
    Timing(TimingCommand),
}

/// The arguments of `txn`.
#[derive(Args, Clone, Debug)]
pub struct TxnArgs {
    /// Accepted for compatibility with etcdctl.
    #[arg(long, short)]
    pub interactive: bool,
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
    /// Lease to bind the key to, in hexadecimal.
    #[arg(long, default_value = "0")]
    lease: String,
}

impl PutArgs {
    pub fn request(self, may_read_value: bool) -> Result<PutRequest, ClientError> {
        let value = match self.value {
            Some(value) => value.into_vec(),
            None if self.ignore_value => Vec::new(),
            None if may_read_value => {
                let mut value = Vec::new();
                if io::stdin().read_to_end(&mut value)? == 0 {
                    return Err(ClientError::Usage(format!(
                        "put {}: no value is given, and standard input is empty; give '' to store an empty one",
                        self.key.display()
                    )));
                }
                value
            }
            None => {
                return Err(ClientError::Usage(format!(
                    "put {}: the value is missing",
                    self.key.display()
                )));
            }
        };
        let lease = i64::from_str_radix(&self.lease, 16).map_err(|_| {
            ClientError::Usage(format!(
                "--lease: {:?} is not a hexadecimal number",
                self.lease
            ))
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
    /// Get all keys from this one on.
    #[arg(long)]
    from_key: bool,
    /// Revision to read at; 0 for the newest.
    #[arg(long, default_value_t = 0)]
    rev: i64,
    #[arg(long, value_enum, ignore_case = true)]
    order: Option<Order>,
    #[arg(long, value_enum, ignore_case = true)]
    sort_by: Option<SortBy>,
    /// Most keys to get; 0 for no limit.
    #[arg(long, default_value_t = 0)]
    limit: i64,
    /// l: linearizable; s: serializable, from this server's own state.
    #[arg(long, value_parser = ["l", "s"], default_value = "l")]
    consistency: String,
    /// Print no values.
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
    /// Returns the request for these keys.
    ///
    /// # Errors
    /// If the flags contradict each other.
    pub fn request(&self) -> Result<RangeRequest, ClientError> {
        if self.keys_only && self.count_only {
            return Err(ClientError::Usage(
                "--keys-only and --count-only can't be used together".into(),
            ));
        }
        let (key, range_end) = range(
            &self.key,
            self.range_end.as_deref(),
            self.prefix,
            self.from_key,
        )?;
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
    /// Delete all keys from this one on.
    #[arg(long)]
    from_key: bool,
    /// Also print what was deleted.
    #[arg(long)]
    prev_kv: bool,
}

impl DelArgs {
    pub fn request(&self) -> Result<DeleteRangeRequest, ClientError> {
        let (key, range_end) = range(
            &self.key,
            self.range_end.as_deref(),
            self.prefix,
            self.from_key,
        )?;
        Ok(DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.prev_kv,
        })
    }
}

pub(super) fn range(
    key: &OsStr,
    end: Option<&OsStr>,
    prefix: bool,
    from_key: bool,
) -> Result<(Bytes, Bytes), ClientError> {
    if u8::from(end.is_some()) + u8::from(prefix) + u8::from(from_key) > 1 {
        let text = "a range end, --prefix and --from-key exclude each other".to_owned();
        return Err(ClientError::Usage(text));
    }
    let all = Bytes::from_static(&[0]);
    // At the start of a range, an empty key stands for the first possible key.
    let first = if key.is_empty() && (prefix || from_key) {
        all.clone()
    } else {
        Bytes::copy_from_slice(key.as_bytes())
    };
    let end = match end {
        Some(end) => Bytes::copy_from_slice(end.as_bytes()),
        None if from_key => all,
        None if prefix => prefix_end(key.as_bytes()),
        None => Bytes::new(),
    };
    Ok((first, end))
}

/// Returns the first key behind all keys that begin with `prefix`.
pub(super) fn prefix_end(prefix: &[u8]) -> Bytes {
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
    fn prefixes_end_behind_their_last_key() {
        assert_eq!(prefix_end(b"ab"), &b"ac"[..]);
        assert_eq!(prefix_end(b"a\xff"), &b"b"[..]);
        assert_eq!(prefix_end(b"\xff\xff"), &b"\0"[..]);
        assert_eq!(prefix_end(b""), &b"\0"[..]);
    }
}
