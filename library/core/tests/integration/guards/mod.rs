//! Tests for individual conditions in message admission, re-admission and leases. Each test puts a
//! single replica into a state that would take a long scenario to reach.

mod admission;
mod duplicates;
mod leases;
mod member_status;
mod readmission;
mod replica;
mod rollback;
