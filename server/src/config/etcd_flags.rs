//! etcd flags that `serve` does not use. They are accepted, with a warning, so that service
//! definitions written for etcd still work.

use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

use super::{ConfigError, split_list};

/// The ignored flags. Each flag is paired with the value that matches this server's behavior. No
/// warning is logged if the flag is set to that value.
const UNUSED: &[(&str, &str)] = &[
    ("backend-batch-interval", ""),
    ("backend-batch-limit", "0"),
    ("backend-bbolt-freelist-type", "map"),
    ("bootstrap-defrag-threshold-megabytes", "0"),
    ("client-cert-file", ""),
    ("client-key-file", ""),
    ("compact-hash-check-time", "1m"),
    ("compaction-batch-limit", "1000"),
    ("compaction-sleep-interval", ""),
    ("corrupt-check-time", "0s"),
    ("debug", "false"),
    ("discovery-cacert", ""),
    ("discovery-cert", ""),
    ("discovery-dial-timeout", ""),
    ("discovery-fallback", "proxy"),
    ("discovery-insecure-skip-tls-verify", "false"),
    ("discovery-insecure-transport", "true"),
    ("discovery-keepalive-time", ""),
    ("discovery-keepalive-timeout", ""),
    ("discovery-key", ""),
    ("discovery-password", ""),
    ("discovery-proxy", ""),
    ("discovery-request-timeout", ""),
    ("discovery-srv-name", ""),
    ("discovery-user", ""),
    ("downgrade-check-time", ""),
    ("enable-log-rotation", "false"),
    ("enable-pprof", "false"),
    ("enable-v2", "false"),
    ("experimental-bootstrap-defrag-threshold-megabytes", "0"),
    ("experimental-compact-hash-check-enabled", "false"),
    ("experimental-compact-hash-check-time", "1m"),
    ("experimental-compaction-batch-limit", "1000"),
    ("experimental-compaction-sleep-interval", ""),
    ("experimental-corrupt-check-time", "0s"),
    ("experimental-downgrade-check-time", ""),
    ("experimental-enable-lease-checkpoint-persist", "true"),
    ("experimental-enable-v2v3", ""),
    ("experimental-initial-corrupt-check", "true"),
    ("experimental-memory-mlock", "false"),
    ("experimental-peer-skip-client-san-verification", "true"),
    ("experimental-snapshot-catchup-entries", ""),
    ("experimental-stop-grpc-service-on-defrag", "false"),
    ("experimental-txn-mode-write-with-shared-buffer", "true"),
    ("experimental-wait-cluster-ready-timeout", ""),
    ("experimental-warning-apply-duration", ""),
    ("experimental-warning-unary-request-duration", ""),
    ("feature-gates", ""),
    ("grpc-keepalive-interval", ""),
    ("grpc-keepalive-min-time", ""),
    ("grpc-keepalive-timeout", ""),
    ("initial-election-tick-advance", "true"),
    ("log-format", ""),
    ("log-outputs", "stderr"),
    ("log-package-levels", ""),
    ("log-rotation-config-json", ""),
    ("logger", "zap"),
    ("max-snapshots", ""),
    ("max-wals", ""),
    ("memory-mlock", "false"),
    ("peer-client-cert-auth", "true"),
    ("peer-skip-client-san-verification", "true"),
    ("pre-vote", "true"),
    ("proxy-dial-timeout", ""),
    ("proxy-failure-wait", ""),
    ("proxy-read-timeout", ""),
    ("proxy-refresh-interval", ""),
    ("proxy-write-timeout", ""),
    ("raft-read-timeout", ""),
    ("raft-write-timeout", ""),
    ("self-signed-cert-validity", "1"),
    ("snapshot-catchup-entries", ""),
    ("socket-reuse-address", "false"),
    ("socket-reuse-port", "false"),
    ("strict-reconfig-check", "true"),
    ("unsafe-no-fsync", "false"),
    ("v2-deprecation", ""),
    ("wal-dir", ""),
    ("warning-apply-duration", ""),
    ("warning-unary-request-duration", ""),
];

/// Flags that cannot be ignored, because the server would then bootstrap a different cluster than
/// the operator intended. Each entry holds the flag, the value that matches this server's behavior,
/// and a suggested alternative.
const REJECTED: &[(&str, &str, &str)] = &[
    ("discovery", "", "discovery is not supported; list the initial members in --initial-cluster"),
    (
        "discovery-endpoints",
        "",
        "discovery is not supported; list the initial members in --initial-cluster",
    ),
    (
        "discovery-srv",
        "",
        "discovery is not supported; list the initial members in --initial-cluster",
    ),
    (
        "discovery-token",
        "",
        "discovery is not supported; list the initial members in --initial-cluster",
    ),
    (
        "force-new-cluster",
        "false",
        "not supported; use `little-raft recover` to make a stopped member the only member of a \
         new cluster",
    ),
    ("proxy", "off", "proxy mode is not supported; connect clients directly to the members"),
];

/// The unsupported etcd flags that were set.
#[derive(Clone, Debug, Default)]
pub struct EtcdFlags {
    given: Vec<&'static str>,
    /// Whether a feature gate enables lease checkpoints.
    pub(crate) checkpoints_leases: bool,
}

impl EtcdFlags {
    /// Returns a warning for each flag that has no effect.
    ///
    /// # Errors
    ///
    /// Returns an error that suggests an alternative if a flag cannot be safely ignored.
    pub(crate) fn warnings(&self) -> Result<Vec<String>, ConfigError> {
        for (flag, _, instead) in REJECTED {
            if self.given.contains(flag) {
                return Err(ConfigError::Unavailable { flag, instead });
            }
        }
        let warning = |flag: &&str| format!("--{flag} has no effect{}", consequence(flag));
        Ok(self.given.iter().map(warning).collect())
    }
}

/// Returns a note on how this server behaves, for ignored flags where the difference from etcd
/// matters.
fn consequence(flag: &str) -> &'static str {
    match flag {
        "wal-dir" => ": the log is stored in --data-dir",
        "peer-client-cert-auth" => {
            ": with TLS, members always require a certificate from each other"
        }
        "peer-skip-client-san-verification" => {
            ": a member may connect from any host; use --peer-cert-allowed-hostname to restrict \
             which certificates are accepted"
        }
        _ => "",
    }
}

fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    let rejected = REJECTED.iter().map(|(flag, default, _)| (*flag, *default));
    UNUSED.iter().copied().chain(rejected)
}

/// Parses `NAME=VALUE`, with the values that Go's `strconv.ParseBool` accepts.
fn parse_gate(gate: &str) -> Option<(&str, bool)> {
    let (name, value) = gate.split_once('=')?;
    match value.trim() {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some((name.trim(), true)),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some((name.trim(), false)),
        _ => None,
    }
}

impl FromArgMatches for EtcdFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let differs_from_default = |(flag, default): &(&str, &str)| {
            let value = matches.get_one::<String>(flag);
            value.is_some_and(|value| value != default)
        };
        let mut given: Vec<_> = all().filter(differs_from_default).map(|(flag, _)| flag).collect();
        let gates = matches.get_one::<String>("feature-gates");
        let mut checkpoints_leases = false;
        let mut has_other_gates = false;
        for gate in gates.iter().flat_map(|list| split_list(list)) {
            match parse_gate(gate) {
                Some(("LeaseCheckpoint", is_enabled)) => checkpoints_leases = is_enabled,
                // Checkpoints are always persistent.
                Some(("LeaseCheckpointPersist", _)) => {}
                _ => has_other_gates = true,
            }
        }
        given.retain(|flag| *flag != "feature-gates" || has_other_gates);
        Ok(Self { given, checkpoints_leases })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for EtcdFlags {
    fn augment_args(command: Command) -> Command {
        command.args(all().map(|(flag, default)| {
            let arg = Arg::new(flag).long(flag).hide(true).action(ArgAction::Set);
            match default {
                // As in Go, a boolean flag takes an optional value after an equals sign.
                "true" | "false" => arg
                    .value_parser(BoolishValueParser::new().map(|value| value.to_string()))
                    .num_args(0..=1)
                    .require_equals(true)
                    .default_missing_value("true"),
                _ => arg,
            }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
