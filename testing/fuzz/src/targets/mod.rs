//! The list of fuzz targets. Each target tests one decoder.

mod files;
mod messages;
mod replica;
mod wire;

use arbtest::arbitrary::{Result, Unstructured};

/// A property to test. `run` panics if the property does not hold.
pub struct Target {
    /// The name on the command line.
    pub name: &'static str,
    /// The number of inputs in the fixed corpus. They take a few seconds in an unoptimized build.
    pub corpus_size: u64,
    /// Tests one input.
    pub run: fn(&mut Unstructured<'_>) -> Result<()>,
}

/// The targets for the library's decoders.
pub const LIBRARY_TARGETS: &[Target] = &[
    Target {
        name: "messages",
        corpus_size: 10_000,
        run: messages::run,
    },
    Target {
        name: "frames",
        corpus_size: 10_000,
        run: wire::run_frames,
    },
    Target {
        name: "handshake",
        corpus_size: 10_000,
        run: wire::run_handshake,
    },
    Target {
        name: "replica",
        corpus_size: 10_000,
        run: replica::run,
    },
    Target {
        name: "log",
        corpus_size: 4_000,
        run: files::run_log,
    },
    Target {
        name: "snapshots",
        corpus_size: 10_000,
        run: files::run_snapshots,
    },
];
