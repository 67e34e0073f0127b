//! Tests of whole hosts. All but those in `threads` run on virtual time.

mod common;
mod failover;
mod faults;
mod isolation;
mod leaders;
mod lifecycle;
mod threads;
mod upgrade;
