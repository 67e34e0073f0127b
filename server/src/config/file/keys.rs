//! The keys of the configuration file. They are the flag names in any letter case, except in
//! etcd's sections.

use serde_json::Value;

const CLIENT_TLS: &str = "client-transport-security";
const PEER_TLS: &str = "peer-transport-security";
const SOCKETS: &str = "socket-options";
const DISCOVERY: &str = "discovery-config";
const DISCOVERY_CLIENT: &str = "discovery-config.client";
const SECTIONS: [&str; 5] = [CLIENT_TLS, PEER_TLS, SOCKETS, DISCOVERY, DISCOVERY_CLIENT];

/// The keys of etcd that have no flag here, and that are harmless to ignore.
const IGNORED: &[&str] = &[
    "client-transport-security.skip-client-san-verification",
    "experimental-backend-bbolt-freelist-type",
    "experimental-snapshot-catch-up-entries",
    "grpc-additional-server-options",
    "log-output",
    "next-cluster-version-compatible",
];

/// One value in the file.
pub(super) struct Setting {
    /// The key after its sections, separated by dots.
    pub key: String,
    /// The corresponding flag, which may not exist.
    pub flag: String,
    pub value: Value,
}

/// Returns the settings of a file, except for those that are harmless to ignore.
pub(super) fn settings(file: Value) -> Result<Vec<Setting>, String> {
    settings_in("", file)
}

fn settings_in(section: &str, content: Value) -> Result<Vec<Setting>, String> {
    let pairs = match content {
        Value::Null => return Ok(Vec::new()),
        Value::Object(pairs) => pairs,
        _ if section.is_empty() => return Err("expected a mapping, such as `name: default`".into()),
        _ => return Err(format!("{section} must be a mapping")),
    };
    let mut settings = Vec::new();
    for (name, value) in pairs {
        let name = name.to_ascii_lowercase();
        let key = if section.is_empty() { name.clone() } else { format!("{section}.{name}") };
        if SECTIONS.contains(&key.as_str()) {
            settings.extend(settings_in(&key, value)?);
        } else if !is_ignored(section, &key) {
            settings.push(Setting { key, flag: flag(section, &name), value });
        }
    }
    Ok(settings)
}

fn is_ignored(section: &str, key: &str) -> bool {
    // Without endpoints, which are rejected, the options for connecting to them have no effect.
    IGNORED.contains(&key) || (section == DISCOVERY_CLIENT && !key.ends_with(".endpoints"))
}

fn flag(section: &str, name: &str) -> String {
    let prefix = match (section, name) {
        (CLIENT_TLS, "allowed-cn" | "allowed-hostname") => "client-cert-",
        (PEER_TLS, "allowed-cn" | "allowed-hostname") => "peer-cert-",
        (PEER_TLS, _) => "peer-",
        (SOCKETS, _) => "socket-",
        (DISCOVERY | DISCOVERY_CLIENT, _) => "discovery-",
        _ => "",
    };
    format!("{prefix}{name}")
}
