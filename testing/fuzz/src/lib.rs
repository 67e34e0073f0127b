//! Fuzzes every decoder that handles external input. No input may cause a panic or a
//! disproportionate allocation.
//!
//! The fuzzer mutates valid encodings, and sometimes repairs their checksums. It prints the number
//! of inputs tried, or panics with a seed that reproduces the failure. See `testing/README.md` for
//! details.
//!
//! `targets/mod.rs` lists the targets, `values.rs` generates valid values, `mutate.rs` corrupts
//! their encodings, and `memory.rs` limits allocations. The server's fuzzer in `apps/server/fuzz`
//! passes its own targets to [`run`].

#![forbid(unsafe_code)]

mod memory;
mod mutate;
mod targets;
mod values;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::Duration;

use arbtest::arbitrary::Unstructured;
use arbtest::arbtest;
use clap::Parser;

pub use memory::within;
pub use mutate::{mutate, number_at, put_checksum};
pub use targets::{LIBRARY_TARGETS, Target};
pub use values::{list, number, payload};

const ENTROPY_BYTES_MIN: u32 = 64;
const ENTROPY_BYTES_MAX: u32 = 8 << 10;

/// Fuzzes decoders. A failure prints a seed that reproduces it.
#[derive(Parser)]
struct Args {
    /// The targets to fuzz [default: all, in sequence].
    targets: Vec<String>,
    /// The time per target, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Runs the fixed corpus instead of fresh inputs.
    #[arg(long, conflicts_with_all = ["seconds", "seed"])]
    corpus: bool,
    /// Reproduces a failure from its seed, such as 0xa88e234400000020, and then minimizes it.
    #[arg(long, value_parser = seed)]
    seed: Option<u64>,
    /// Lists the targets.
    #[arg(long)]
    list: bool,
}

fn seed(text: &str) -> Result<u64, String> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    u64::from_str_radix(digits, 16).map_err(|error| error.to_string())
}

/// Parses the command line, and runs the selected ones of `targets`.
pub fn run(targets: &[Target]) -> ExitCode {
    let args = Args::parse();
    if args.list {
        targets
            .iter()
            .for_each(|target| println!("{}", target.name));
        return ExitCode::SUCCESS;
    }
    let known = |name: &String| targets.iter().any(|target| target.name == name);
    if let Some(unknown) = args.targets.iter().find(|name| !known(name)) {
        eprintln!("unknown target {unknown:?}; use --list to see all targets");
        return ExitCode::from(2);
    }
    let wanted = |target: &&Target| {
        args.targets.is_empty() || args.targets.iter().any(|name| name == target.name)
    };
    let time = Duration::from_secs(args.seconds);
    let mut holds = true;
    for target in targets.iter().filter(wanted) {
        match args.seed {
            Some(seed) => holds &= repeat(target, time, seed),
            None if args.corpus => run_corpus(target, target.corpus_size),
            None => fuzz(target, time),
        }
    }
    ExitCode::from(u8::from(!holds))
}

fn fuzz(target: &Target, time: Duration) {
    let mut inputs = 0_u64;
    let counted = |u: &mut Unstructured<'_>| {
        inputs += 1;
        (target.run)(u)
    };
    arbtest(counted)
        .budget(time)
        .size_min(ENTROPY_BYTES_MIN)
        .size_max(ENTROPY_BYTES_MAX)
        .run();
    println!("{}: {inputs} inputs in {time:?}, no failures", target.name);
}

/// Runs the first `count` inputs of the corpus, which is generated from fixed seeds.
fn run_corpus(target: &Target, count: u64) {
    let mut usable = 0;
    for number in 1..=count {
        let counted = |u: &mut Unstructured<'_>| {
            // An error only means that the input was too short to generate a value.
            usable += u64::from((target.run)(u).is_ok());
            Ok(())
        };
        // The upper half of a seed initializes the generator, and the lower half is the input size.
        let state = number.wrapping_mul(0x9e37_79b9);
        let bytes = ENTROPY_BYTES_MAX >> number.trailing_zeros();
        let bytes = u64::from(bytes.max(ENTROPY_BYTES_MIN));
        arbtest(counted).seed((state << 32) | bytes).run();
    }
    assert!(usable > 0, "{}: no input was usable", target.name);
    println!("{}: {usable} fixed inputs, no failures", target.name);
}

/// Reproduces the failure with this seed, and then spends up to `time` minimizing the input.
/// Returns whether the target passed.
fn repeat(target: &Target, time: Duration, seed: u64) -> bool {
    let once = || arbtest(target.run).seed(seed).run();
    let holds = catch_unwind(AssertUnwindSafe(once)).is_ok();
    if holds {
        println!("{}: no failure with this seed", target.name);
    } else {
        let test = arbtest(target.run).seed(seed).budget(time);
        test.minimize().run();
    }
    holds
}

/// Runs a small part of each target's corpus, as a unit test.
///
/// # Panics
/// Panics if a target fails.
pub fn run_briefly(targets: &[Target]) {
    for target in targets {
        run_corpus(target, target.corpus_size.div_ceil(25));
    }
}
