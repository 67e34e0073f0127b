//! Settings of `serve` in the environment: `LITTLE_RAFT_NAME`, or else etcd's `ETCD_NAME`, stands for `--name`. As in
//! etcd, an empty variable counts as unset.

use std::env;

use clap::{Arg, Args, Command};

use super::ServeArgs;

const OURS: &str = "LITTLE_RAFT_";
const ETCDS: &str = "ETCD_";
/// etcd runs on machines of this kind only if it is asked to. This server has no such machines.
const UNSUPPORTED_ARCH: &str = "ETCD_UNSUPPORTED_ARCH";
/// Names that are less alike than this have nothing to do with each other. Kubernetes sets variables that begin like etcd's.
const ALIKE: f64 = 0.75;

/// Lets every flag of `serve` be read from the environment too.
pub fn read_by(serve: Command) -> Command {
    serve.mut_args(|arg| {
        let Some(name) = variable(&arg) else {
            return arg;
        };
        let names = [OURS, ETCDS].map(|prefix| format!("{prefix}{name}"));
        let is_set = |name: &&String| env::var_os(name).is_some_and(|value| !value.is_empty());
        match names.iter().find(is_set) {
            Some(set) => arg.env(set.clone()),
            // The help text names it.
            None if env::var_os(&names[0]).is_none() => arg.env(names[0].clone()),
            None => arg,
        }
    })
}

/// Returns a warning for each of these variables that is named like a setting, and is none.
pub(crate) fn warnings(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let serve = ServeArgs::augment_args(Command::new("serve"));
    let known: Vec<String> = serve.get_arguments().filter_map(variable).collect();
    let listed = serve.get_arguments().filter(|arg| !arg.is_hide_set());
    let listed: Vec<String> = listed.filter_map(variable).collect();
    let warning = |name: String| {
        let prefix = [OURS, ETCDS].into_iter().find(|prefix| name.starts_with(prefix))?;
        let setting = &name[prefix.len()..];
        let is_known = known.iter().any(|flag| flag == setting);
        (!is_known).then(|| {
            let nearest = nearest(setting, &listed);
            let meant = nearest.map(|flag| format!("; did you mean {prefix}{flag}?"));
            let meant = meant.unwrap_or_default();
            format!("the environment variable {name} names no setting, and has no effect{meant}")
        })
    };
    let names = names.into_iter().filter(|name| name != UNSUPPORTED_ARCH);
    names.filter_map(warning).collect()
}

fn variable(arg: &Arg) -> Option<String> {
    Some(arg.get_long()?.to_uppercase().replace('-', "_"))
}

/// Returns the setting whose name is most like this one, if any is.
pub(crate) fn nearest<'a>(name: &str, settings: &'a [String]) -> Option<&'a String> {
    let likeness = settings.iter().map(|flag| (strsim::jaro(name, flag), flag));
    let alike = likeness.filter(|(likeness, _)| *likeness > ALIKE);
    let nearest = alike.max_by(|one, other| one.0.total_cmp(&other.0));
    nearest.map(|(_, flag)| flag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_variable_is_named_with_the_nearest_one() {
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
        let no_setting = "names no setting, and has no effect";
        let misspelt =
            format!("the environment variable ETCD_NMAE {no_setting}; did you mean ETCD_NAME?");
        // The second is what Kubernetes sets for a service that is called etcd.
        let [one, other] = ["LITTLE_RAFT_Q", "ETCD_SERVICE_HOST"]
            .map(|name| format!("the environment variable {name} {no_setting}"));
        assert_eq!(said, [misspelt, one, other]);
    }
}
