//! Environment variables for `serve`. For example, `--name` can be set with `LITTLE_RAFT_NAME` or,
//! if that variable is unset, with etcd's `ETCD_NAME`. As in etcd, an empty variable is treated as
//! unset.

use std::env;

use clap::{Arg, Args, Command};

use super::ServeArgs;

/// The prefixes of the variables, in order of precedence.
const PREFIXES: [&str; 2] = ["LITTLE_RAFT_", "ETCD_"];
/// The minimum similarity for a "did you mean" suggestion. Without a threshold, the unrelated
/// `ETCD_` variables that Kubernetes sets would also get suggestions.
const SIMILARITY_MIN: f64 = 0.75;
/// etcd needs this variable to run on unsupported architectures. It is silently ignored.
const UNSUPPORTED_ARCH: &str = "ETCD_UNSUPPORTED_ARCH";

/// Binds every flag of `serve` to its environment variable.
pub fn read_by(serve: Command) -> Command {
    serve.mut_args(bind)
}

/// Binds a flag to its variable, using the first prefix with which the variable is set.
fn bind(arg: Arg) -> Arg {
    let Some(name) = variable(&arg) else {
        return arg;
    };
    let mut names = PREFIXES.iter().map(|prefix| format!("{prefix}{name}"));
    let is_set = |name: &String| env::var_os(name).is_some_and(|value| !value.is_empty());
    let set = names.clone().find(is_set);
    // Bind the variable even if it is unset, so that `--help` lists it.
    match set.or_else(|| names.next().filter(|name| env::var_os(name).is_none())) {
        Some(name) => arg.env(name),
        None => arg.env(None),
    }
}

/// Returns a warning for each variable that has a known prefix but matches no flag.
pub(crate) fn warnings(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let serve = ServeArgs::augment_args(Command::new("serve"));
    let known: Vec<String> = serve.get_arguments().filter_map(variable).collect();
    let listed = serve.get_arguments().filter(|arg| !arg.is_hide_set());
    let listed: Vec<String> = listed.filter_map(variable).collect();
    let warning = |name: String| {
        let prefix = PREFIXES.iter().find(|prefix| name.starts_with(**prefix))?;
        let setting = &name[prefix.len()..];
        let is_known = name == UNSUPPORTED_ARCH || known.iter().any(|flag| flag == setting);
        (!is_known).then(|| {
            let nearest = nearest(setting, &listed);
            let suggestion = nearest.map(|flag| format!("; did you mean {prefix}{flag}?"));
            let suggestion = suggestion.unwrap_or_default();
            format!("ignoring unknown environment variable {name}{suggestion}")
        })
    };
    names.into_iter().filter_map(warning).collect()
}

/// Returns the name of a flag's variable, without a prefix.
fn variable(arg: &Arg) -> Option<String> {
    Some(arg.get_long()?.to_uppercase().replace('-', "_"))
}

/// Returns the setting most similar to `name`, if any is similar enough.
pub(super) fn nearest<'a>(name: &str, settings: &'a [String]) -> Option<&'a String> {
    let similarity = settings.iter().map(|flag| (strsim::jaro(name, flag), flag));
    let similar = similarity.filter(|(similarity, _)| *similarity > SIMILARITY_MIN);
    let nearest = similar.max_by(|a, b| a.0.total_cmp(&b.0));
    nearest.map(|(_, flag)| flag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_variable_gets_a_suggestion() {
        let names = [
            "ETCD_NAME",
            "ETCD_NMAE",
            "ETCD_WAL_DIR",
            "ETCD_UNSUPPORTED_ARCH",
            "LITTLE_RAFT_Q",
            "ETCD_SERVICE_HOST",
            "HOME",
        ];
        let logged = warnings(names.map(Into::into));
        let prefix = "ignoring unknown environment variable";
        let misspelled = format!("{prefix} ETCD_NMAE; did you mean ETCD_NAME?");
        // Kubernetes sets `ETCD_SERVICE_HOST` if there is a service named etcd.
        let [one, other] =
            ["LITTLE_RAFT_Q", "ETCD_SERVICE_HOST"].map(|name| format!("{prefix} {name}"));
        assert_eq!(logged, [misspelled, one, other]);
    }
}
