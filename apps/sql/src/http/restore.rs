//! One database goes back to a moment of the archive, while the others go on.
//!
//! The leader replays the archive beside its own state. The database that it finds there then takes the way of an [upload](upload).

use std::sync::Arc;
use std::time::SystemTime;

use axum::body::Bytes;
use axum::extract::{Path, State};
use little_raft_archive::{Moment, time};
use serde::{Deserialize, Deserializer, de};
use tokio::task::spawn_blocking;

use crate::failure::Failure;
use crate::files::directory::free_bytes;
use crate::files::turns::lock;
use crate::http::calls::parse;
use crate::http::file::check_room;
use crate::http::namespaces::SPARE_BYTES;
use crate::http::{Site, names, upload};
use crate::past::PastDatabase;
use crate::service::Service;
use crate::state::catalog::{NewSettings, Record};
use crate::state::command::{Action, Command};
use crate::statements::call::Origin;
use crate::statements::client::Caller;

/// A moment, written as for the flag `--at`.
pub struct Timestamp(SystemTime);

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let time = time::parse(&String::deserialize(from)?);
        let wrong = |advice| de::Error::custom(format!("the timestamp is no moment; {advice}"));
        time.map(Self).map_err(wrong)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    timestamp: Timestamp,
}

/// Puts an earlier state back under the same name. A database that exists keeps its settings. One that was deleted is created again.
pub async fn restore(
    State(site): State<Arc<Site>>,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<(), Failure> {
    names::check(&name)?;
    let Wanted { timestamp } = parse(&body)?;
    site.service.barrier().await?;
    let source = name.clone();
    with_past(site, source, timestamp, move |service, past, caller| {
        service.catch_up()?;
        let Some((database, _)) = service.find(&name) else {
            let target = (name, NewSettings::default());
            return create(service, past, target, Origin::default(), caller);
        };
        upload::replace(service, &database, past.file, caller)
    })
    .await
}

/// Creates the database `target` with the state that `source` had at a moment.
pub async fn fork(
    site: Arc<Site>,
    (source, at): (String, Timestamp),
    target: (String, NewSettings),
    origin: Origin,
) -> Result<(), Failure> {
    with_past(site, source, at, move |service, past, caller| {
        create(service, past, target, origin, caller)
    })
    .await
}

/// Fetches a database from the archive, and lets `then` use it. Both happen on a thread of their own, for one call at a time.
async fn with_past(
    site: Arc<Site>,
    name: String,
    Timestamp(at): Timestamp,
    then: impl FnOnce(&Service, PastDatabase, Caller) -> Result<(), Failure> + Send + 'static,
) -> Result<(), Failure> {
    let permit = Arc::clone(&site.restoring).try_acquire_owned();
    let permit = permit.map_err(|_| Failure::busy("another database is being restored"))?;
    // This future is dropped when the client hangs up. The thread notices that `call` is gone.
    let call = Arc::new(());
    let caller = Arc::downgrade(&call);
    let done = spawn_blocking(move || {
        let _permit = permit;
        then(&site.service, fetch(&site.service, &name, at)?, caller)
    });
    done.await?
}

fn fetch(service: &Service, name: &str, at: SystemTime) -> Result<PastDatabase, Failure> {
    let text = "this group has no archive, so it has no earlier moments; start its replicas with --archive-url";
    let archive = service.archiving.flushed();
    let archive = archive.ok_or_else(|| Failure::new("NO_ARCHIVE", text))?;
    let state = service.state();
    let directory = state.databases.directory();
    if free_bytes(directory)? < bytes_of_all(service) + SPARE_BYTES {
        let text = "the leader's disk has no room to replay all databases; use `sql export` on another machine, and upload its file";
        return Err(Failure::new("SQLITE_FULL", text));
    }
    apps_group::log!("the archive is replayed to {} for {name}", time::Utc(at));
    let past = PastDatabase::fetch(&archive, name, Moment::At(at), directory)?;
    check_room(past.record.bytes(), None, directory)?;
    Ok(past)
}

fn bytes_of_all(service: &Service) -> u64 {
    let state = service.state();
    let catalog = lock(&state.catalog);
    catalog.databases.values().map(Record::bytes).sum()
}

/// Creates a database, and fills it. As with any fork, it gets the limits of its source, but not its token.
fn create(
    service: &Service,
    past: PastDatabase,
    (name, given): (String, NewSettings),
    origin: Origin,
    caller: Caller,
) -> Result<(), Failure> {
    let limits = past.record.settings.with(given);
    let settings = NewSettings {
        bytes_max: Some(limits.bytes_max),
        statement_ms_max: Some(limits.statement_ms_max),
        token: given.token,
    };
    // The receipt has no answer. So a replica that has passed the call on neither repeats it, nor takes the empty database for a success.
    let receipts = Vec::from_iter(origin.receipt(None));
    let action = Action::Create(name.clone(), settings);
    service.carry_out(Command { action, receipts }, origin.term)?;
    let (database, _) = service.find(&name).ok_or_else(|| Failure::missing(&name))?;
    let filled = upload::replace(service, &database, past.file, caller);
    filled.map_err(|failure| take_back(service, name, failure))
}

/// Deletes a database that could not be filled. Returns the failure for the client.
fn take_back(service: &Service, name: String, failure: Failure) -> Failure {
    // A client may have written to it already.
    let is_empty = (service.find(&name)).is_some_and(|(_, record)| record.stamp.index == 0);
    let delete = Command::from(Action::Delete(name.clone()));
    if is_empty && service.carry_out(delete, None).is_ok() {
        return failure;
    }
    let text = format!(
        "the database `{name}` was created, but may lack its data; delete it, and try again: {}",
        failure.message
    );
    Failure::new("OUTCOME_UNKNOWN", text)
}
