//! Environment variables for flags. For example, `--data-dir` can be set with
//! `LITTLE_RAFT_DATA_DIR`. As in etcd, an empty variable is treated as unset.

use std::env;

use clap::{Arg, Command, Parser};

/// The prefix of this project's variables.
pub const PREFIX: &str = "LITTLE_RAFT_";
/// The minimum similarity for a "did you mean" suggestion. Without a threshold, the unrelated
/// `ETCD_` variables that Kubernetes sets would also get suggestions.
const SIMILARITY_MIN: f64 = 0.75;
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

/// Binds a flag to its variable, using the first of the `prefixes` with which the variable is set.
pub fn bind(arg: Arg, prefixes: &[&str]) -> Arg {
    let Some(name) = variable(&arg) else {
        return arg;
    };
    let mut names = prefixes.iter().map(|prefix| format!("{prefix}{name}"));
    let is_set = |name: &String| env::var_os(name).is_some_and(|value| !value.is_empty());
    let set = names.clone().find(is_set);
    // Bind the variable even if it is unset, so that `--help` lists it.
    match set.or_else(|| names.next().filter(|name| env::var_os(name).is_none())) {
        Some(name) => arg.env(name),
        None => arg.env(None),
    }
}

/// Returns a warning for each of the `names` that has one of the `prefixes`, but matches no flag of
/// `serve`.
pub fn warnings(
    serve: &Command,
    prefixes: &[&str],
    names: impl Iterator<Item = String>,
) -> Vec<String> {
    let known: Vec<String> = serve.get_arguments().filter_map(variable).collect();
    let listed = serve.get_arguments().filter(|arg| !arg.is_hide_set());
    let listed: Vec<String> = listed.filter_map(variable).collect();
    let warning = |name: String| {
        let prefix = prefixes.iter().find(|prefix| name.starts_with(**prefix))?;
        let setting = &name[prefix.len()..];
        let is_known = known.iter().any(|flag| flag == setting);
        (!is_known).then(|| {
            let nearest = nearest(setting, &listed);
            let suggestion = nearest.map(|flag| format!("; did you mean {prefix}{flag}?"));
            let suggestion = suggestion.unwrap_or_default();
            format!("ignoring unknown environment variable {name}{suggestion}")
        })
    };
    names.filter_map(warning).collect()
}

fn variable(arg: &Arg) -> Option<String> {
    Some(arg.get_long()?.to_uppercase().replace('-', "_"))
}

/// Returns the setting most similar to `name`, if any is similar enough.
pub fn nearest<'a>(name: &str, settings: &'a [String]) -> Option<&'a String> {
    let similarity = settings.iter().map(|flag| (strsim::jaro(name, flag), flag));
    let similar = similarity.filter(|(similarity, _)| *similarity > SIMILARITY_MIN);
    let nearest = similar.max_by(|a, b| a.0.total_cmp(&b.0));
    nearest.map(|(_, flag)| flag)
}
