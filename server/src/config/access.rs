//! Flags that restrict client access.

use axum::http::uri::Authority;
use clap::Args;

use super::split_list;

/// The flags that restrict clients and their requests.
#[derive(Args, Clone, Debug)]
pub struct AccessArgs {
    /// Comma-separated origins allowed for CORS, such as `https://app.example.com`; * allows all
    /// [default: none]
    #[arg(long)]
    pub cors: Option<String>,
    /// Comma-separated host names accepted in HTTP requests without TLS; * allows all [default:
    /// all; for --listen-dashboard-urls, the hosts in this member's URLs]
    #[arg(long)]
    pub host_whitelist: Option<String>,
    /// Enable the JSON gateway at /v3/.
    #[arg(long, default_value_t = true)]
    pub enable_grpc_gateway: bool,
    /// Maximum number of concurrent streams per connection; 0 or a value above 10000 means 10000.
    #[arg(long, default_value_t = 0)]
    pub max_concurrent_streams: u32,
    /// Maximum number of learners in the cluster.
    #[arg(long, default_value_t = 1, help_heading = "Clustering")]
    pub max_learners: usize,
    /// Alias for --max-learners, as named in etcd 3.5.
    #[arg(long, hide = true)]
    pub experimental_max_learners: Option<usize>,
}

/// The restrictions on clients and their requests.
#[derive(Clone, Debug)]
pub struct Access {
    /// The origins allowed for CORS.
    pub origins: AllowList,
    /// The host names accepted in HTTP requests without TLS.
    pub hosts: AllowList,
    /// Whether the JSON gateway is enabled.
    pub has_gateway: bool,
    /// The maximum number of concurrent requests per connection, if configured.
    pub streams_max: Option<u32>,
    /// The maximum number of learners. A learner puts as much load on the leader as a voter.
    pub learners_max: usize,
}

/// A case-insensitive list of allowed names.
#[derive(Clone, Debug)]
pub struct AllowList(Vec<String>);

impl AccessArgs {
    pub(super) fn access(&self) -> Access {
        Access {
            origins: AllowList::new(self.cors.as_deref()),
            hosts: AllowList::new(self.host_whitelist.as_deref()).without_ports(),
            has_gateway: self.enable_grpc_gateway,
            streams_max: Some(self.max_concurrent_streams).filter(|limit| *limit > 0),
            learners_max: self.experimental_max_learners.unwrap_or(self.max_learners),
        }
    }
}

impl AllowList {
    fn new(flag: Option<&str>) -> Self {
        let names = flag.into_iter().flat_map(split_list);
        Self(names.map(|name| name.trim_end_matches('/').into()).collect())
    }

    /// Reduces each entry to the part of a request's `Host` header that is compared.
    fn without_ports(self) -> Self {
        let host = |name: String| match name.parse::<Authority>() {
            Ok(authority) => authority.host().trim_matches(['[', ']']).to_owned(),
            // An IPv6 address without brackets has no port.
            Err(_) => name,
        };
        Self(self.0.into_iter().map(host).collect())
    }

    /// Returns whether the list has any entries.
    pub fn is_set(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns whether the list contains `name` explicitly.
    pub fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|allowed| allowed.eq_ignore_ascii_case(name))
    }

    /// Returns whether the list contains `name` or `*`.
    pub fn allows(&self, name: &str) -> bool {
        self.contains(name) || self.contains("*")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_may_have_ports_and_brackets() {
        let hosts = AllowList::new(Some("example.com:2379,[::1],[::2]:2379,::3,*")).without_ports();
        assert_eq!(hosts.0, ["example.com", "::1", "::2", "::3", "*"]);
    }
}
