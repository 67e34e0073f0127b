//! The clients and the operator, which act on the cluster throughout a run, and check the results.

pub(crate) mod clients;
pub(crate) mod commit_watch;
pub(crate) mod leader_tasks;
pub(crate) mod operator;
pub(crate) mod replacement;
