//! The dashboard of a running cluster.

mod clock;
mod dashboard;
mod events;
mod feed;
mod http;
mod merge;
mod probe;
mod recorder;
mod report;
mod sampler;
mod throughput;

pub use clock::now;
pub use dashboard::Dashboard;
pub use merge::Peers;
pub use recorder::Recorder;
