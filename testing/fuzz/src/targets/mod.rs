//! The list of fuzz targets. Each target tests one decoder.

mod files;
mod messages;
mod replica;
mod requests;
mod settings;
mod store;
mod wire;

use arbtest::arbitrary::{Result, Unstructured};

/// A property to test. `run` panics if the property does not hold.
pub struct Target {
    pub name: &'static str,
    /// The number of inputs in the fixed corpus. They take a few seconds in an unoptimized build.
    pub corpus_size: u64,
    pub run: fn(&mut Unstructured<'_>) -> Result<()>,
}

pub const ALL: &[Target] = &[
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
    Target {
        name: "store-snapshots",
        corpus_size: 1_000,
        run: store::run_snapshots,
    },
    Target {
        name: "store-file",
        corpus_size: 600,
        run: store::run_file,
    },
    Target {
        name: "requests",
        corpus_size: 1_000,
        run: requests::run,
    },
    Target {
        name: "settings",
        corpus_size: 600,
        run: settings::run,
    },
];
