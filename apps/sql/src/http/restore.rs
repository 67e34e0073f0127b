//! Point-in-time recovery of one database while the other databases stay online.
//!
//! The leader replays the archive in a temporary directory, and then installs the recovered
//! database in the same way as an [upload](upload).

use std::sync::Arc;
use std::time::SystemTime;

use axum::body::Bytes;
use axum::extract::{Path, State};
use littleraft_archive::{RecoveryTarget, time};
use serde::{Deserialize, Deserializer, de};
use tokio::task::spawn_blocking;

use crate::failure::Failure;
use crate::files::directory::free_bytes;
use crate::http::api::Api;
use crate::http::calls::parse;
use crate::http::{names, upload};
use crate::point_in_time::ArchivedDatabase;
use crate::service::Service;
use crate::state::catalog::{NewSettings, Record};
use crate::state::command::{Action, Command};
use crate::statements::call::Origin;
use crate::statements::client::Caller;
use crate::statements::replacement::check_room;
use crate::sync::lock;

/// The disk space that must remain free after a fork, so that the leader can still write its Raft
/// log.
pub const SPARE_BYTES: u64 = 256 << 20;

/// A point in time, in the format of `--at`.
pub struct Timestamp(SystemTime);

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let time = time::parse(&String::deserialize(from)?);
        let wrong = |advice| de::Error::custom(format!("invalid timestamp; {advice}"));
        time.map(Self).map_err(wrong)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RestoreRequest {
    timestamp: Timestamp,
}

/// Restores an earlier state of a database under the same name. If the database exists, it keeps
/// its settings. If it was deleted, it is recreated.
pub async fn restore(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<(), Failure> {
    names::check(&name)?;
    let RestoreRequest { timestamp } = parse(&body)?;
    api.service.barrier().await?;
    let source = name.clone();
    with_archived(api, source, timestamp, move |service, past, caller| {
        service.catch_up()?;
        let Some((database, _)) = service.find(&name) else {
            let target = (name, NewSettings::default());
            return create(service, past, target, Origin::default(), caller);
        };
        upload::replace(service, &database, past.file, caller)
    })
    .await
}

/// Creates the database `target` with the state of `source` at a point in time.
pub async fn fork(
    api: Arc<Api>,
    (source, at): (String, Timestamp),
    target: (String, NewSettings),
    origin: Origin,
) -> Result<(), Failure> {
    with_archived(api, source, at, move |service, past, caller| {
        create(service, past, target, origin, caller)
    })
    .await
}

/// Fetches a database from the archive and passes it to `then`, on a blocking thread. Only one such
/// request runs at a time.
async fn with_archived(
    api: Arc<Api>,
    name: String,
    Timestamp(at): Timestamp,
    then: impl FnOnce(&Service, ArchivedDatabase, Caller) -> Result<(), Failure> + Send + 'static,
) -> Result<(), Failure> {
    let permit = Arc::clone(&api.restoring).try_acquire_owned();
    let permit = permit.map_err(|_| Failure::busy("another restore is in progress"))?;
    // If the client disconnects, this future is dropped. The blocking thread detects the disconnect
    // through a weak reference to `call`.
    let call = Arc::new(());
    let caller = Arc::downgrade(&call);
    let done = spawn_blocking(move || {
        let _permit = permit;
        then(&api.service, fetch(&api.service, &name, at)?, caller)
    });
    done.await?
}

fn fetch(service: &Service, name: &str, at: SystemTime) -> Result<ArchivedDatabase, Failure> {
    let text = "point-in-time recovery requires an archive; start the replicas with --archive-url";
    let archive = service.archiving.flushed();
    let archive = archive.ok_or_else(|| Failure::new("NO_ARCHIVE", text))?;
    let state = service.state();
    let directory = state.databases.directory();
    if free_bytes(directory)? < total_bytes(service) + SPARE_BYTES {
        let text = "not enough disk space on the leader to replay all databases; run \
             `little-raft-sql export` on another host and upload the file";
        return Err(Failure::new("SQLITE_FULL", text));
    }
    apps_common::log!(
        "replaying the archive up to {} for database {name}",
        time::Utc(at)
    );
    let past = ArchivedDatabase::fetch(&archive, name, RecoveryTarget::At(at), directory)?;
    check_room(past.record.bytes(), None, directory)?;
    Ok(past)
}

fn total_bytes(service: &Service) -> u64 {
    let state = service.state();
    let catalog = lock(&state.catalog);
    catalog.databases.values().map(Record::bytes).sum()
}

/// Creates and populates a database. Like any fork, the new database inherits the source's limits
/// but not the source's token.
fn create(
    service: &Service,
    past: ArchivedDatabase,
    (name, given): (String, NewSettings),
    origin: Origin,
    caller: Caller,
) -> Result<(), Failure> {
    let limits = past.record.settings.with(given);
    let settings = NewSettings {
        max_bytes: Some(limits.max_bytes),
        statement_ms_max: Some(limits.statement_ms_max),
        token: given.token,
        previous_token: given.previous_token,
    };
    // The receipt contains no response. If the leader fails, the forwarding replica therefore does
    // not retry the request, and does not report success for a database that is still empty.
    let receipts = Vec::from_iter(origin.receipt(None));
    let action = Action::Create(name.clone(), settings);
    service.dispatch(Command { action, receipts }, origin.term)?;
    let (database, _) = service.find(&name).ok_or_else(|| Failure::missing(&name))?;
    let filled = upload::replace(service, &database, past.file, caller);
    filled.map_err(|failure| delete_incomplete(service, name, failure))
}

/// Deletes a database that could not be populated. Returns the failure for the client.
fn delete_incomplete(service: &Service, name: String, failure: Failure) -> Failure {
    // A client may already have written to the new database.
    let is_empty = (service.find(&name)).is_some_and(|(_, record)| record.stamp.index == 0);
    let delete = Command::from(Action::Delete(name.clone()));
    if is_empty && service.dispatch(delete, None).is_ok() {
        return failure;
    }
    let text = format!(
        "database `{name}` was created, but may be missing its data; delete it and retry: {}",
        failure.message
    );
    Failure::new("OUTCOME_UNKNOWN", text)
}
