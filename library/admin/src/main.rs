//! The command-line tool for any service that has an admin endpoint.

use std::process::ExitCode;

use clap::Parser;
use littleraft_admin::cli::Command;

/// Administer a service that is built on Little Raft.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let result = Arguments::parse().command.run().await;
    let result = result.inspect_err(|error| eprintln!("error: {error}"));
    result.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
