//! Tests of each end of a snapshot transfer.

mod backpressure;
mod receive;
mod send;
