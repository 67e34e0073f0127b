//! etcd's flags for OpenTelemetry tracing.

use clap::{Args, value_parser};
use tonic::transport::Uri;

/// The sampling rate is expressed per million requests.
const MILLION: u32 = 1_000_000;

/// Distributed tracing flags. Each flag is also accepted under its etcd 3.5 name, which has the
/// prefix `--experimental-`.
#[derive(Args, Clone, Debug)]
pub struct TraceArgs {
    /// Export request traces to an OpenTelemetry collector.
    #[arg(long, default_value_t = false)]
    enable_distributed_tracing: bool,
    /// Host and port of the collector (OTLP over gRPC, without TLS).
    #[arg(long, default_value = "localhost:4317", value_parser = collector)]
    distributed_tracing_address: Uri,
    /// Service name in traces; should be the same on all members.
    #[arg(long, default_value = "etcd")]
    distributed_tracing_service_name: String,
    /// Instance ID of this member in traces [default: none]
    #[arg(long)]
    distributed_tracing_instance_id: Option<String>,
    /// Number of requests to sample per million. If the client sends a traceparent header, its
    /// sampling decision takes precedence.
    #[arg(
        long,
        default_value_t = 0,
        value_parser = value_parser!(u32).range(..=i64::from(MILLION))
    )]
    distributed_tracing_sampling_rate: u32,
    // The etcd 3.5 names are separate flags, because a clap alias would apply only to the command
    // line and not to environment variables or the configuration file.
    #[arg(long, hide = true)]
    experimental_enable_distributed_tracing: Option<bool>,
    #[arg(long, hide = true, value_parser = collector)]
    experimental_distributed_tracing_address: Option<Uri>,
    #[arg(long, hide = true)]
    experimental_distributed_tracing_service_name: Option<String>,
    #[arg(long, hide = true)]
    experimental_distributed_tracing_instance_id: Option<String>,
    #[arg(long, hide = true, value_parser = value_parser!(u32).range(..=i64::from(MILLION)))]
    experimental_distributed_tracing_sampling_rate: Option<u32>,
}

/// The validated tracing configuration.
#[derive(Clone, Debug)]
pub struct TraceConfig {
    /// The collector's URL.
    pub collector: Uri,
    /// The service name.
    pub service: String,
    /// This member's instance ID, if set.
    pub instance: Option<String>,
    /// The fraction of requests to sample, from 0 to 1. Applies to requests that carry no sampling
    /// decision.
    pub sampling_ratio: f64,
}

impl TraceArgs {
    /// Returns the configuration, or `None` if tracing is disabled.
    pub(super) fn config(&self) -> Option<TraceConfig> {
        let args = self.clone();
        let is_enabled = args.experimental_enable_distributed_tracing;
        let collector = args.experimental_distributed_tracing_address;
        let service = args.experimental_distributed_tracing_service_name;
        let instance = args.experimental_distributed_tracing_instance_id;
        let rate = args.experimental_distributed_tracing_sampling_rate;
        let rate = rate.unwrap_or(args.distributed_tracing_sampling_rate);
        let config = TraceConfig {
            collector: collector.unwrap_or(args.distributed_tracing_address),
            service: service.unwrap_or(args.distributed_tracing_service_name),
            instance: instance.or(args.distributed_tracing_instance_id),
            sampling_ratio: f64::from(rate) / f64::from(MILLION),
        };
        let is_enabled = is_enabled.unwrap_or(args.enable_distributed_tracing);
        is_enabled.then_some(config)
    }
}

fn collector(address: &str) -> Result<Uri, &'static str> {
    let url = format!("http://{address}").parse::<Uri>().ok();
    let url = url.filter(|url| url.port().is_some() && url.path() == "/");
    url.ok_or("expected a host and port, such as localhost:4317")
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn config(line: &str) -> Result<Option<(String, String, Option<String>, f64)>, clap::Error> {
        let serve = TraceArgs::augment_args(Command::new("serve").no_binary_name(true));
        let serve = serve.mut_args(crate::config::go_flags::with_go_boolean);
        let matches = serve.try_get_matches_from(line.split_whitespace())?;
        let config = TraceArgs::from_arg_matches(&matches)?.config();
        Ok(config.map(|config| {
            (config.collector.to_string(), config.service, config.instance, config.sampling_ratio)
        }))
    }

    #[test]
    fn flags_have_etcd_defaults_and_experimental_aliases() {
        let read = |line: &str| config(line).expect("flags should be valid");
        assert_eq!(read("--distributed-tracing-sampling-rate=5"), None);
        let defaults = ("http://localhost:4317/".into(), "etcd".into(), None, 0.0);
        assert_eq!(read("--enable-distributed-tracing"), Some(defaults));
        let line = "--enable-distributed-tracing=true --distributed-tracing-address=[::1]:1 \
            --distributed-tracing-service-name=s --distributed-tracing-instance-id=i \
            --distributed-tracing-sampling-rate=250000";
        let given = ("http://[::1]:1/".into(), "s".into(), Some("i".into()), 0.25);
        assert_eq!(read(line), Some(given));
        assert_eq!(read(&line.replace("--", "--experimental-")), read(line));
        for wrong in ["sampling-rate=1000001", "address=host", "address=https://host:1"] {
            assert!(config(&format!("--distributed-tracing-{wrong}")).is_err(), "{wrong}");
        }
    }
}
