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
    match Arguments::parse().command.run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
