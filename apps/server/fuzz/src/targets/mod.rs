//! The list of fuzz targets. Each target tests one decoder.

mod requests;
mod settings;
mod store;

use littleraft_fuzz::Target;

pub const ALL: &[Target] = &[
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
