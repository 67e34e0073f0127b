//! Client ports: listening, accepting connections, and limiting the resources that clients use.

pub(crate) mod anonymous;
pub(crate) mod connections;
pub(crate) mod http;
pub(crate) mod listener;
mod names;
pub(crate) mod tls;
pub(crate) mod unfinished;
pub(crate) mod unread;
