//! Reads flags from environment variables, such as `--data-dir` from `LITTLE_RAFT_DATA_DIR`.

use std::env;

use clap::{Arg, Command, Parser};
use littleraft_common::environment::{PREFIX, bind, warnings};

const SERVE: &str = "serve";
const ENDPOINTS: &str = "LITTLE_RAFT_ENDPOINTS";

/// Parses the command line and the environment, and exits the process if they are invalid.
///
/// All flags of `serve` can come from the environment. The other commands take only their
/// connection flags from it, so that a variable never confirms or redirects an offline operation.
pub fn parse<T: Parser>() -> T {
    let mut command = bind_flags(T::command());
    let matches = command.get_matches_mut();
    if let Some(serve) = command.find_subcommand(SERVE)
        && matches.subcommand_name() == Some(SERVE)
    {
        let names = variables().filter(|name| name != ENDPOINTS);
        for warning in warnings(serve, &[PREFIX], names) {
            crate::log!("{warning}");
        }
    }
    T::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}

/// Returns the names of this project's variables that are set.
pub(crate) fn variables() -> impl Iterator<Item = String> {
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| name.starts_with(PREFIX))
}

fn bind_flags(command: Command) -> Command {
    let is_serve = command.get_name() == SERVE;
    command.mut_subcommands(bind_flags).mut_args(|arg| {
        if is_serve || is_connection_flag(&arg) {
            bind(arg, &[PREFIX])
        } else {
            arg
        }
    })
}

fn is_connection_flag(arg: &Arg) -> bool {
    arg.get_long().is_some_and(|flag| {
        matches!(flag, "endpoints" | "admin-token-file") || flag.starts_with("peer-")
    })
}
