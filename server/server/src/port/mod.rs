//! Client ports: listening, accepting connections, and limiting the resources that clients use.

pub(crate) mod anonymous;
pub(crate) mod connections;
pub(crate) mod http;
pub(crate) mod listener;
mod authority;
pub(crate) mod tls;
pub(crate) mod request_memory;
pub(crate) mod response_memory;
