//! The dashboard of a running cluster.

mod clock;
mod dashboard;
mod events;
mod feed;
mod http;
mod merge;
mod recorder;
mod report;
mod throughput;

pub use clock::now;
pub use dashboard::Dashboard;
pub use merge::Peers;
pub use recorder::Recorder;
