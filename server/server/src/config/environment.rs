//! Environment variables for `serve`. For example, `--name` can be set with `LITTLE_RAFT_NAME` or,
//! if that variable is unset, with etcd's `ETCD_NAME`. As in etcd, an empty variable is treated as
//! unset.

use std::env;

use clap::{Arg, Args, Command};

use super::ServeArgs;

const OURS: &str = "LITTLE_RAFT_";
const ETCDS: &str = "ETCD_";
/// etcd needs this variable to run on unsupported architectures. It is silently ignored.
const UNSUPPORTED_ARCH: &str = "ETCD_UNSUPPORTED_ARCH";
/// The minimum similarity for a "did you mean" suggestion. Without a threshold, the unrelated
/// `ETCD_` variables that Kubernetes sets would also get suggestions.
const SIMILARITY_MIN: f64 = 0.75;

/// Binds every flag of `serve` to its environment variable.
pub fn read_by(serve: Command) -> Command {
    serve.mut_args(|arg| {
        let Some(name) = variable(&arg) else {
            return arg;
        };
        let names = [OURS, ETCDS].map(|prefix| format!("{prefix}{name}"));
        let is_set = |name: &&String| env::var_os(name).is_some_and(|value| !value.is_empty());
        match names.iter().find(is_set) {
            Some(set) => arg.env(set.clone()),
            // Bind the variable even though it is unset, so that `--help` lists it.
            None if env::var_os(&names[0]).is_none() => arg.env(names[0].clone()),
            None => arg,
        }
    })
}

/// Returns a warning for each variable that has a known prefix but matches no flag.
pub(crate) fn warnings(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let serve = ServeArgs::augment_args(Command::new("serve"));
    let known: Vec<String> = serve.get_arguments().filter_map(variable).collect();
    let listed = serve.get_arguments().filter(|arg| !arg.is_hide_set());
    let listed: Vec<String> = listed.filter_map(variable).collect();
    let warning = |name: String| {
        let prefix = [OURS, ETCDS]
            .into_iter()
            .find(|prefix| name.starts_with(prefix))?;
        let setting = &name[prefix.len()..];
        let is_known = known.iter().any(|flag| flag == setting);
        (!is_known).then(|| {
            let nearest = nearest(setting, &listed);
            let meant = nearest.map(|flag| format!("; did you mean {prefix}{flag}?"));
            let meant = meant.unwrap_or_default();
            format!("ignoring unknown environment variable {name}{meant}")
        })
    };
    let names = names.into_iter().filter(|name| name != UNSUPPORTED_ARCH);
    names.filter_map(warning).collect()
}

fn variable(arg: &Arg) -> Option<String> {
    Some(arg.get_long()?.to_uppercase().replace('-', "_"))
}

/// Returns the setting most similar to `name`, if any is similar enough.
pub(crate) fn nearest<'a>(name: &str, settings: &'a [String]) -> Option<&'a String> {
    let likeness = settings.iter().map(|flag| (strsim::jaro(name, flag), flag));
    let alike = likeness.filter(|(likeness, _)| *likeness > SIMILARITY_MIN);
    let nearest = alike.max_by(|one, other| one.0.total_cmp(&other.0));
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
        let said = warnings(names.map(Into::into));
        let no_setting = "ignoring unknown environment variable";
        let misspelt = format!("{no_setting} ETCD_NMAE; did you mean ETCD_NAME?");
        // Kubernetes sets `ETCD_SERVICE_HOST` if there is a service named etcd.
        let [one, other] =
            ["LITTLE_RAFT_Q", "ETCD_SERVICE_HOST"].map(|name| format!("{no_setting} {name}"));
        assert_eq!(said, [misspelt, one, other]);
    }
}
