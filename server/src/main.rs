//! The `little-raft` binary. It parses the command line and delegates to the library crates.

mod manual;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use littleraft_cli::client::{self, ClientCommand, ClientError, Connection};
use littleraft_server::backup::{self, SnapshotCommand, SnapshotError};
use littleraft_server::config::{ServeArgs, environment, go_flags};
use littleraft_server::recover::{self, RecoverArgs, RecoverError};
use littleraft_server::serve::{self, ServeError};
use mimalloc::MiMalloc;

use manual::{CompletionArgs, ManualArgs};

/// mimalloc returns memory to the OS after a peak and uses less CPU time than the system allocator
/// (see `server/docs/server-design.md`).
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// An etcd-compatible key-value server for configuration and service discovery.
#[derive(Parser, Debug)]
#[command(name = "little-raft", version)]
struct Cli {
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Start a cluster member.
    Serve(Box<ServeArgs>),
    /// Recover from permanent quorum loss by making a stopped member the only member of a new
    /// cluster.
    Recover(RecoverArgs),
    #[command(flatten)]
    Client(ClientCommand),
    /// Save, verify and restore backups of the store.
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    Completion(CompletionArgs),
    // For packagers.
    #[command(hide = true)]
    Manual(ManualArgs),
}

fn main() -> ExitCode {
    let serve = |serve| environment::read_by(serve).args_override_self(true);
    let command = Cli::command().mut_subcommand("serve", serve);
    let command = without_connection(command);
    let args = arguments(&command);
    let matches = command.clone().get_matches_from(args);
    let cli = match Cli::from_arg_matches(&matches) {
        Ok(cli) => cli,
        Err(error) => error.exit(),
    };
    let connection = &cli.connection;
    match cli.command {
        Command::Serve(args) => {
            thread::spawn(release_memory);
            exit_code(serve::serve(&args), ServeError::exit_code)
        }
        Command::Recover(args) => exit_code(recover::run(&args), RecoverError::exit_code),
        Command::Client(command) => {
            exit_code(client::run(connection, command), ClientError::exit_code)
        }
        Command::Snapshot(command) => {
            exit_code(backup::run(connection, command), SnapshotError::exit_code)
        }
        Command::Completion(args) => exit_code(manual::print_completions(command, &args), failure),
        Command::Manual(args) => exit_code(manual::write_manual(command, &args), failure),
    }
}

/// By itself, mimalloc returns memory only during later allocations, which an idle server lacks.
fn release_memory() {
    loop {
        thread::sleep(Duration::from_secs(1));
        mimalloc::collect(false);
    }
}

/// Prints the error, if any, and returns the exit code.
fn exit_code<E: Display>(result: Result<(), E>, code: impl Fn(&E) -> ExitCode) -> ExitCode {
    let Err(error) = result else {
        return ExitCode::SUCCESS;
    };
    // The exit code still reports the failure if stderr is closed.
    let _ = writeln!(io::stderr(), "little-raft: {error}");
    code(&error)
}

fn failure(_: &io::Error) -> ExitCode {
    ExitCode::FAILURE
}

/// Returns the command-line arguments. The arguments of `serve` may use etcd's Go-style syntax.
fn arguments(command: &clap::Command) -> Vec<OsString> {
    let args: Vec<OsString> = std::env::args_os().collect();
    let serve = command.find_subcommand("serve");
    match serve.filter(|serve| args.get(1).is_some_and(|first| first == serve.get_name())) {
        Some(serve) => go_flags::for_clap(serve, args),
        None => args,
    }
}

/// Hides the connection flags in the help of commands that don't connect to a server.
fn without_connection(command: clap::Command) -> clap::Command {
    let shared = command.get_arguments().filter(|arg| arg.is_global_set());
    let hidden: Vec<clap::Arg> = shared.map(|arg| arg.clone().hide(true)).collect();
    let hide = |command: clap::Command, name| {
        command.mut_subcommand(name, |subcommand| subcommand.args(hidden.clone()))
    };
    let offline = ["serve", "recover", "completion", "manual"];
    let command = offline.into_iter().fold(command, hide);
    command.mut_subcommand("snapshot", |snapshot| hide(snapshot, "restore"))
}
