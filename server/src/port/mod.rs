//! Client ports: listening, accepting connections, and limiting the resources that clients use.

pub(crate) mod anonymous;
mod authority;
mod coalesce;
pub(crate) mod connections;
pub mod handler;
pub(crate) mod http;
pub(crate) mod listener;
pub(crate) mod request_memory;
pub(crate) mod response_memory;
pub(crate) mod socket;
pub(crate) mod tls;
