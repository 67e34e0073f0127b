//! The core's tests other than the scenarios. They share one binary to reduce build time.

mod codec;
mod guards;
mod invalid_messages;
mod peer;
mod properties;
mod retries;
mod witness;
