//! The management API. It uses the paths of sqld, which calls a database a *namespace*.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use bytesize::ByteSize;
use serde::{Deserialize, Deserializer, Serialize};
use tokio::task::spawn_blocking;

use crate::codes;
use crate::failure::Failure;
use crate::files::directory::free_bytes;
use crate::http::api::Api;
use crate::http::hrana::parse;
use crate::http::{access, names};
use crate::service::Service;
use crate::state::catalog::{NewSettings, Record};
use crate::state::command::{Action, Command};
use crate::statements::request::Origin;

/// A shorter token could be guessed.
const TOKEN_BYTES_MIN: usize = 16;
/// The disk space that must remain free after a fork, so that the leader can still write its Raft
/// log.
const SPARE_BYTES: u64 = 256 << 20;

/// A settings update, in which `null` restores a setting's default. Unknown fields are rejected,
/// because ignoring a setting that is meant to protect the database would be unsafe.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Config {
    #[serde(deserialize_with = "present")]
    max_db_size: Option<Option<ByteSize>>,
    #[serde(deserialize_with = "present")]
    statement_timeout_ms: Option<Option<u32>>,
    #[serde(deserialize_with = "present")]
    token: Option<Option<String>>,
    #[serde(deserialize_with = "present")]
    previous_token: Option<Option<String>>,
}

fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// The description of a database on this replica.
#[derive(Serialize)]
pub struct Description {
    /// The name.
    pub name: String,
    /// The size in bytes.
    pub bytes: u64,
    max_db_size: Option<u64>,
    statement_timeout_ms: u64,
    has_token: bool,
    /// The number of statements executed on this replica since startup.
    pub statements: u64,
    /// The duration of the slowest of those statements.
    #[serde(skip)]
    pub slowest: Duration,
    /// A description of the corruption in the local file, or `None` if the file is intact.
    #[serde(rename = "damage")]
    pub corruption: Option<String>,
}

/// Describes all databases, sorted by name.
pub fn describe_all(service: &Service) -> Vec<Description> {
    let records = service.state().catalog.lock().databases.clone();
    let describe = |(name, record)| describe(service, name, &record);
    records.into_iter().filter_map(describe).collect()
}

fn describe(service: &Service, name: String, record: &Record) -> Option<Description> {
    let database = service.state().databases.get(record.id)?;
    let statistics = &database.queues.statistics;
    let settings = record.settings;
    Some(Description {
        name,
        bytes: record.bytes(),
        max_db_size: settings.max_bytes,
        statement_timeout_ms: settings.statement_timeout().as_millis() as u64,
        has_token: settings.token.is_some(),
        statements: statistics.count(),
        slowest: statistics.slowest(),
        corruption: database.stored().corruption().map(str::to_owned),
    })
}

/// The response that lists all databases.
#[derive(Serialize)]
pub struct List {
    namespaces: Vec<Description>,
}

/// Lists all databases.
pub async fn list(State(api): State<Arc<Api>>) -> Result<Json<List>, Failure> {
    api.service.barrier().await?;
    let namespaces = spawn_blocking(move || describe_all(&api.service)).await?;
    Ok(Json(List { namespaces }))
}

/// Describes one database.
pub async fn show(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<Json<Description>, Failure> {
    names::check(&name)?;
    api.service.barrier().await?;
    let found = api.service.find(&name);
    let described = found.and_then(|(_, record)| describe(&api.service, name.clone(), &record));
    described
        .map(Json)
        .ok_or_else(|| Failure::database_not_found(&name))
}

/// Creates an empty database.
pub async fn create(
    State(api): State<Arc<Api>>,
    Extension(origin): Extension<Origin>,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<(), Failure> {
    names::check(&name)?;
    let action = Action::Create(name, settings(&api, &body)?);
    spawn_blocking(move || dispatch(&api.service, action, origin)).await?
}

/// Updates the settings that the body contains.
pub async fn configure(
    State(api): State<Arc<Api>>,
    Extension(origin): Extension<Origin>,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<(), Failure> {
    names::check(&name)?;
    let action = Action::Configure(name, settings(&api, &body)?);
    spawn_blocking(move || dispatch(&api.service, action, origin)).await?
}

/// Deletes a database.
pub async fn remove(
    State(api): State<Arc<Api>>,
    Extension(origin): Extension<Origin>,
    Path(name): Path<String>,
) -> Result<(), Failure> {
    names::check(&name)?;
    spawn_blocking(move || dispatch(&api.service, Action::Delete(name), origin)).await?
}

/// Copies a database. The copy has the state of the source at some point during this request.
pub async fn fork(
    State(api): State<Arc<Api>>,
    Extension(origin): Extension<Origin>,
    Path((name, to)): Path<(String, String)>,
    body: Bytes,
) -> Result<(), Failure> {
    names::check(&name).and(names::check(&to))?;
    let settings = settings(&api, &body)?;
    api.service.barrier().await?;
    if api.service.find(&to).is_some() {
        return Err(Failure::database_exists(&to));
    }
    let (source, record) = api
        .service
        .find(&name)
        .ok_or_else(|| Failure::database_not_found(&name))?;
    if free_bytes(api.service.state().databases.directory())? < record.bytes() + SPARE_BYTES {
        let text = "not enough disk space on the leader to copy the database";
        return Err(Failure::new(codes::SQLITE_FULL, text));
    }
    let fork = move || dispatch(&api.service, Action::Fork(name, to, settings), origin);
    spawn_blocking(move || source.with_copy(fork)).await??
}

pub(super) fn dispatch(service: &Service, action: Action, origin: Origin) -> Result<(), Failure> {
    let receipts = origin.receipt(Some(Bytes::new())).into_iter().collect();
    service.dispatch(Command { action, receipts }, origin.term)
}

fn settings(api: &Api, body: &[u8]) -> Result<NewSettings, Failure> {
    let config: Config = parse(if body.is_empty() { b"{}" } else { body })?;
    for token in config.token.iter().chain(&config.previous_token).flatten() {
        check_token(api, token)?;
    }
    if config.statement_timeout_ms == Some(Some(0)) {
        return Err(Failure::invalid("statement_timeout_ms must be at least 1"));
    }
    Ok(NewSettings {
        max_bytes: config.max_db_size.map(|limit| limit.map(|size| size.0)),
        statement_timeout_ms: config.statement_timeout_ms,
        token: config.token.map(|token| token.as_deref().map(access::hash)),
        previous_token: (config.previous_token).map(|token| token.as_deref().map(access::hash)),
    })
}

fn check_token(api: &Api, token: &str) -> Result<(), Failure> {
    if api.options.tokens.is_empty() {
        let text = "database tokens require --token-file, because without an operator token \
            anyone could change them";
        return Err(Failure::invalid(text));
    }
    if access::is_operator_token(api, access::hash(token)) {
        return Err(Failure::invalid(
            "a database token must differ from the operator token",
        ));
    }
    let is_valid =
        token.len() >= TOKEN_BYTES_MIN && token.bytes().all(|byte| byte.is_ascii_graphic());
    let text = format!(
        "a token must have at least {TOKEN_BYTES_MIN} printable ASCII characters and no spaces"
    );
    if is_valid {
        Ok(())
    } else {
        Err(Failure::invalid(text))
    }
}
