//! Tests of whole hosts. All but those in `threads` run on virtual time.

mod backups;
mod churn;
mod common;
mod failover;
mod faults;
mod full_disk;
mod isolation;
mod journal;
mod leaders;
mod lifecycle;
mod placement;
mod progress;
mod readiness;
mod restore;
mod threads;
mod upgrade;
