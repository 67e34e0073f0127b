//! Converts OTLP records to lines by Loki's rules: some resource attributes become stream labels,
//! the body becomes the text, and everything else becomes metadata.

use std::collections::BTreeMap;

use super::messages::{ExportRequest, KeyValue, LogRecord, Scope, Value};
use crate::error::HttpError;
use crate::line::{Labels, Record, Streams, Time, metadata_name};
use crate::text::lossy;

/// The resource attributes that become labels, as in Loki's default configuration.
const LABELS: [&str; 18] = [
    "cloud_availability_zone",
    "cloud_region",
    "container_name",
    "deployment_environment",
    "deployment_environment_name",
    "k8s_cluster_name",
    "k8s_container_name",
    "k8s_cronjob_name",
    "k8s_daemonset_name",
    "k8s_deployment_name",
    "k8s_job_name",
    "k8s_namespace_name",
    "k8s_pod_name",
    "k8s_replicaset_name",
    "k8s_statefulset_name",
    "service_instance_id",
    "service_name",
    "service_namespace",
];
/// The memory limit for the lines of one request.
const BYTES_MAX: usize = 96 << 20;

/// Name-value pairs, in which a name may occur several times.
type Pairs = Vec<(String, String)>;

/// The memory used by one request. It is tracked because a small request can expand without bound:
/// each line copies its resource's attributes, and each nested attribute copies its parent's name.
#[derive(Default)]
struct Budget(usize);

impl Budget {
    fn spend(&mut self, bytes: usize) -> Result<(), HttpError> {
        self.0 += bytes;
        let reason = "lines are too large with their attributes expanded; send smaller batches";
        if self.0 <= BYTES_MAX {
            Ok(())
        } else {
            Err(HttpError::too_large(reason))
        }
    }
}

/// Returns the lines of a request. Lines without a timestamp get `now`.
///
/// # Errors
/// Returns an error if the lines exceed the memory limit.
pub fn streams(request: ExportRequest, now: Time) -> Result<Streams, HttpError> {
    let mut streams = BTreeMap::<Labels, Vec<Record>>::new();
    let budget = &mut Budget::default();
    for logs in request.resource_logs {
        let attributes = logs.resource.unwrap_or_default().attributes;
        let (labels, resource_metadata) = split(flatten("", attributes, budget)?);
        let mut lines = Vec::new();
        for logs in logs.scope_logs {
            let scope_metadata = scope(logs.scope.unwrap_or_default(), budget)?;
            for record in logs.log_records {
                let (time, text, record_metadata) = record_parts(record, now, budget)?;
                let shared = resource_metadata.iter().chain(&scope_metadata);
                budget.spend(shared.clone().map(pair_bytes).sum())?;
                let metadata = labels.metadata(shared.cloned().chain(record_metadata));
                lines.push(Record {
                    time,
                    text,
                    metadata,
                });
            }
        }
        streams.entry(labels).or_default().extend(lines);
    }
    Ok(streams.into_iter().collect())
}

/// Splits the attributes of a resource into labels and metadata.
fn split(mut attributes: Pairs) -> (Labels, Pairs) {
    let is_label = |name: &str| LABELS.contains(&name);
    attributes.retain(|(name, value)| !(is_label(name) && value.is_empty()));
    let default = ("service_name".to_owned(), "unknown_service".to_owned());
    let labels = attributes.iter().filter(|(name, _)| is_label(name));
    let labels: Labels = [default].into_iter().chain(labels.cloned()).collect();
    attributes.retain(|(name, value)| labels.get(name) != Some(value));
    (labels, attributes)
}

/// Returns the metadata that all lines of a scope share.
fn scope(scope: Scope, budget: &mut Budget) -> Result<Pairs, HttpError> {
    let mut metadata = flatten("", scope.attributes, budget)?;
    let dropped = number(scope.dropped_attributes_count);
    metadata.extend(present([
        ("scope_name", lossy(scope.name)),
        ("scope_version", lossy(scope.version)),
        ("scope_dropped_attributes_count", dropped),
    ]));
    Ok(metadata)
}

/// Returns a record's timestamp, text and own metadata.
fn record_parts(
    record: LogRecord,
    now: Time,
    budget: &mut Budget,
) -> Result<(Time, String, Pairs), HttpError> {
    let (time, observed) = match (record.time_unix_nano, record.observed_time_unix_nano) {
        (0, 0) => (now, 0),
        (0, observed) => (observed, 0),
        both => both,
    };
    let mut metadata = flatten("", record.attributes, budget)?;
    let dropped = number(record.dropped_attributes_count);
    metadata.extend(present([
        ("observed_timestamp", number(observed)),
        ("severity_number", number(record.severity_number)),
        ("severity_text", lossy(record.severity_text)),
        ("dropped_attributes_count", dropped),
        ("flags", number(record.flags)),
        ("trace_id", id(&record.trace_id)),
        ("span_id", id(&record.span_id)),
        ("event_name", lossy(record.event_name)),
    ]));
    let text = record.body.unwrap_or_default().into_text();
    budget.spend(size_of::<Record>() + text.len())?;
    Ok((time, text, metadata))
}

/// Flattens attributes into strings with valid label names. For example, `method` in the map `http`
/// becomes `http_method`.
fn flatten(
    prefix: &str,
    attributes: Vec<KeyValue>,
    budget: &mut Budget,
) -> Result<Pairs, HttpError> {
    let mut pairs = Pairs::new();
    for KeyValue { key, value } in attributes {
        budget.spend(size_of::<(String, String)>() + prefix.len() + key.len())?;
        let name = metadata_name(&format!("{prefix}{}", lossy(key)));
        let value = value.unwrap_or_default();
        match value.value {
            Some(Value::Map(map)) if !map.values.is_empty() => {
                pairs.extend(flatten(&(name + "_"), map.values, budget)?)
            }
            _ => pairs.push((name, value.into_text())),
        }
    }
    Ok(pairs)
}

fn pair_bytes((name, value): &(String, String)) -> usize {
    size_of::<(String, String)>() + name.len() + value.len()
}

/// Returns the fields that are not empty.
fn present<const N: usize>(fields: [(&str, String); N]) -> impl Iterator<Item = (String, String)> {
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    fields.map(|(name, value)| (name.to_owned(), value))
}

/// Formats a number. Returns an empty string for zero, which means "unset" in OTLP.
fn number(number: impl Into<u64>) -> String {
    match number.into() {
        0 => String::new(),
        number => number.to_string(),
    }
}

/// Formats a trace or span ID. Returns an empty string for an all-zero ID, which means "unset" in
/// OTLP.
fn id(id: &[u8]) -> String {
    if id.iter().all(|byte| *byte == 0) {
        String::new()
    } else {
        hex::encode(id)
    }
}
