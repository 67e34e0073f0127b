//! The YAML configuration file for `serve`. Its keys are the flag names. As in etcd, the TLS
//! settings are nested in two sections.

use std::fs;
use std::path::Path;

use clap::{Arg, Args, Command, FromArgMatches};
use yaml_rust2::{Yaml, YamlLoader};

use super::environment::nearest;
use super::{ConfigError, ServeArgs};

/// The TLS sections of the file, and the flag prefix that corresponds to each section.
const GROUPS: [(&str, &str); 2] =
    [("client-transport-security", "client"), ("peer-transport-security", "peer")];
/// The setting whose integer value is in nanoseconds.
const INTERVAL: &str = "watch-progress-notify-interval";

/// A key and its value.
type Setting = (String, Yaml);

/// Reads a configuration file. Also returns a warning for each unknown key.
///
/// # Errors
///
/// Returns an error if the file cannot be read or contains an invalid value.
pub(crate) fn read(path: &Path) -> Result<(ServeArgs, Vec<String>), ConfigError> {
    parse(path).map_err(|reason| ConfigError::File { path: path.into(), reason })
}

fn parse(path: &Path) -> Result<(ServeArgs, Vec<String>), String> {
    let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
    let documents = YamlLoader::load_from_str(&text).map_err(|error| error.to_string())?;
    let file = documents.into_iter().next().unwrap_or(Yaml::Null);
    let serve = ServeArgs::augment_args(Command::new("serve")).args_override_self(true);
    let mut line = vec!["serve".to_owned()];
    let mut warnings = Vec::new();
    for (name, value) in settings(file)? {
        let mut known = serve.get_arguments();
        match known.find(|arg| arg.get_long() == Some(&name)) {
            Some(arg) => line.extend(argument(arg, &name, &value)?),
            None => warnings.push(warning(&serve, &name)),
        }
    }
    let matches = serve.try_get_matches_from(line);
    let args = matches.and_then(|matches| ServeArgs::from_arg_matches(&matches));
    Ok((args.map_err(|error| short_message(&error))?, warnings))
}

/// Returns all settings, keyed by flag name.
fn settings(file: Yaml) -> Result<Vec<Setting>, String> {
    let mut settings = Vec::new();
    for (key, value) in pairs(file).ok_or("expected a mapping, such as `name: default`")? {
        match GROUPS.iter().find(|(group, _)| *group == key) {
            None => settings.push((key, value)),
            Some((group, side)) => {
                let pairs = pairs(value).ok_or_else(|| format!("{group} must be a mapping"))?;
                settings.extend(pairs.into_iter().map(|(key, value)| (flag(side, &key), value)));
            }
        }
    }
    Ok(settings)
}

fn pairs(value: Yaml) -> Option<Vec<Setting>> {
    match value {
        Yaml::Null => Some(Vec::new()),
        Yaml::Hash(pairs) => {
            pairs.into_iter().map(|(key, value)| Some((text(&key)?, value))).collect()
        }
        _ => None,
    }
}

/// Returns the flag name for a key in the client or peer TLS section.
fn flag(side: &str, key: &str) -> String {
    match (side, key) {
        (_, "allowed-cn" | "allowed-hostname") => format!("{side}-cert-{key}"),
        ("client", _) => key.into(),
        _ => format!("{side}-{key}"),
    }
}

/// Converts a setting to a command-line argument. Returns `None` if the value is empty.
fn argument(arg: &Arg, name: &str, value: &Yaml) -> Result<Option<String>, String> {
    let text = match value {
        Yaml::Integer(nanoseconds) if name == INTERVAL => Some(format!("{nanoseconds}ns")),
        value => text(value),
    };
    let text = text.ok_or_else(|| format!("{name} must be a value, not a mapping"))?;
    let takes_value = arg.get_action().takes_values();
    match &text[..] {
        "" => Ok(None),
        "true" if !takes_value => Ok(Some(format!("--{name}"))),
        "false" if !takes_value => Ok(None),
        _ => Ok(Some(format!("--{name}={text}"))),
    }
}

/// Converts a value to a string, joining lists with commas.
fn text(value: &Yaml) -> Option<String> {
    match value {
        Yaml::Null => Some(String::new()),
        Yaml::String(text) | Yaml::Real(text) => Some(text.clone()),
        Yaml::Integer(number) => Some(number.to_string()),
        Yaml::Boolean(is_set) => Some(is_set.to_string()),
        Yaml::Array(items) => {
            let items: Option<Vec<_>> = items.iter().map(text).collect();
            Some(items?.join(","))
        }
        _ => None,
    }
}

fn warning(serve: &Command, name: &str) -> String {
    let listed = serve.get_arguments().filter(|arg| !arg.is_hide_set());
    let listed: Vec<String> = listed.filter_map(|arg| Some(arg.get_long()?.into())).collect();
    let suggestion = nearest(name, &listed).map(|flag| format!("; did you mean {flag}?"));
    let suggestion = suggestion.unwrap_or_default();
    format!("ignoring unknown setting {name}{suggestion}")
}

/// Returns clap's error message without the usage hints.
fn short_message(error: &clap::Error) -> String {
    let text = error.to_string();
    let first = text.split("\n\n").next().unwrap_or_default();
    let first = first.strip_prefix("error: ").unwrap_or(first);
    first.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(text: &str) -> Result<(ServeArgs, Vec<String>), String> {
        let file = tempfile::NamedTempFile::new().expect("temp dir should be writable");
        fs::write(&file, text).expect("file should be writable");
        read(file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn keys_and_sections_match_etcd() {
        let text = "
# This is the configuration file for the etcd server.
name: 'db1'
data-dir:
heartbeat-interval: 100
election-timeout: 1000
listen-client-urls: http://localhost:1,http://localhost:2
watch-progress-notify-interval: 60000000000
initial-cluster-token: 42
witness: false
strict-reconfig-check: true
log-outputs: [stderr]
client-transport-security:
  cert-file: client.pem
  key-file: client.key
  client-cert-auth: false
  trusted-ca-file: ca.pem
  allowed-cn: [ann, bob]
peer-transport-security:
  cert-file: peer.pem
  key-file: peer.key
  trusted-ca-file: ca.pem
  client-cert-file: dial.pem
  client-key-file: dial.key
nmae: db2
";
        let (args, warnings) = read_text(text).expect("file should be valid");
        assert_eq!(args.member.name, "db1");
        assert_eq!(args.data_dir, None);
        assert_eq!((args.heartbeat_interval, args.election_timeout), (100, 1000));
        assert_eq!(args.listen_client_urls, "http://localhost:1,http://localhost:2");
        assert_eq!(args.watch_progress_notify_interval.as_secs(), 60);
        assert_eq!(args.member.initial_cluster_token, "42");
        assert!(!args.witness);
        let client = args.client_certificates;
        assert_eq!(client.key_file, Some("client.key".into()));
        assert_eq!(client.client_cert_allowed_cn, Some("ann,bob".into()));
        let peer = args.peer_certificates;
        assert_eq!(peer.peer_trusted_ca_file, Some("ca.pem".into()));
        assert_eq!(peer.peer_client_key_file, Some("dial.key".into()));
        let expected = "ignoring unknown setting nmae; did you mean name?";
        assert_eq!(warnings, [expected]);
        assert!(read_text("").is_ok());
    }

    #[test]
    fn invalid_file_reports_the_reason() {
        for (text, reason) in [
            ("just text", "expected a mapping"),
            ("name: [", "while parsing"),
            ("name: {a: b}", "name must be a value"),
            ("peer-transport-security: 1", "peer-transport-security must be a mapping"),
            ("heartbeat-interval: soon", "invalid value 'soon' for '--heartbeat-interval"),
            ("witness: maybe", "unexpected value 'maybe' for '--witness'"),
            ("client-transport-security: {cert-file: a}", "not provided: --key-file"),
        ] {
            let error = read_text(text).map(drop).expect_err("file should be rejected");
            assert!(error.starts_with("--config-file: ") && error.contains(reason), "{error}");
        }
        let missing = read(Path::new("/nonexistent")).expect_err("file should not exist");
        assert!(missing.to_string().contains("No such file"), "{missing}");
    }
}
