//! The flags that restrict who may ask, and for what.

use clap::{ArgAction, Args};

use super::listed;

/// The restrictions of the client ports.
#[derive(Args, Clone, Debug)]
pub struct AccessArgs {
    /// Web pages whose scripts may ask this server, like `https://app.example.com`, separated by commas; * stands for all [default: none]
    #[arg(long)]
    pub cors: Option<String>,
    /// Host names by which clients may ask with HTTP and without TLS, separated by commas; * stands for all [default: all; for
    /// --listen-page-urls, the names in this member's URLs]
    #[arg(long)]
    pub host_whitelist: Option<String>,
    /// Answer JSON at /v3/.
    #[arg(
        long,
        default_value_t = true,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        action = ArgAction::Set
    )]
    pub enable_grpc_gateway: bool,
    /// Most calls under way on one connection; 0 and more than 10000 stand for 10000.
    #[arg(long, default_value_t = 0)]
    pub max_concurrent_streams: u32,
    /// Most members that are added as learners.
    #[arg(long, default_value_t = 1)]
    pub max_learners: usize,
    /// The name of that flag in etcd 3.5.
    #[arg(long, hide = true)]
    pub experimental_max_learners: Option<usize>,
}

/// The checked restrictions of the client ports.
#[derive(Clone, Debug)]
pub struct Access {
    /// The web pages whose scripts may ask.
    pub origins: AllowList,
    /// The host names by which clients may ask with HTTP and without TLS.
    pub hosts: AllowList,
    /// Whether the JSON gateway is there.
    pub has_gateway: bool,
    /// The most calls under way on one connection, if the operator has set a limit.
    pub calls_max: Option<u32>,
    /// The most learners. A learner costs a leader as much as a voter.
    pub learners_max: usize,
}

/// The names in a flag. Capitals make no difference.
#[derive(Clone, Debug)]
pub struct AllowList(Vec<String>);

impl AccessArgs {
    pub(super) fn access(&self) -> Access {
        Access {
            origins: AllowList::new(self.cors.as_deref()),
            hosts: AllowList::new(self.host_whitelist.as_deref()),
            has_gateway: self.enable_grpc_gateway,
            calls_max: Some(self.max_concurrent_streams).filter(|limit| *limit > 0),
            learners_max: self.experimental_max_learners.unwrap_or(self.max_learners),
        }
    }
}

impl AllowList {
    fn new(flag: Option<&str>) -> Self {
        let names = flag.into_iter().flat_map(listed);
        Self(names.map(|name| name.trim_end_matches('/').into()).collect())
    }

    /// Returns whether the flag was given.
    pub fn is_given(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns whether the list has this very name.
    pub fn names(&self, name: &str) -> bool {
        self.0.iter().any(|allowed| allowed.eq_ignore_ascii_case(name))
    }

    /// Returns whether the list has this name, or `*`.
    pub fn allows(&self, name: &str) -> bool {
        self.names(name) || self.names("*")
    }
}
