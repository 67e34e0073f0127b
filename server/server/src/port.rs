//! The ports for clients: they listen, accept clients, and bound what these may take.

pub(crate) mod anonymous;
pub(crate) mod connections;
pub(crate) mod http;
pub(crate) mod listener;
mod names;
pub(crate) mod tls;
pub(crate) mod unfinished;
pub(crate) mod unread;
