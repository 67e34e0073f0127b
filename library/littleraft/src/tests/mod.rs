//! Deterministic tests of complete replicas, on virtual time.

mod applier;
mod backpressure;
mod batching;
mod digests;
mod events;
pub(crate) mod fixture;
mod health;
mod identity;
mod join_messages;
mod joining;
mod learners;
mod limits;
mod log;
mod member_changes;
mod newer_releases;
mod peers;
mod proposals;
mod reads;
mod repairs;
mod requests;
mod retention;
mod sessions;
mod shutdown;
mod snapshots;
mod stores;
mod timers;
mod transfers;
