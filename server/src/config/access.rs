//! Flags that restrict client access.

use clap::Args;

use super::split_list;

/// Access restrictions for the client ports.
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

/// Validated access restrictions for the client ports.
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
            hosts: AllowList::new(self.host_whitelist.as_deref()),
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

    /// Returns whether the flag was given.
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
