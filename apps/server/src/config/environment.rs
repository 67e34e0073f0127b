//! Environment variables for `serve`. For example, `--name` can be set with `LITTLE_RAFT_NAME` or,
//! if that variable is unset, with etcd's `ETCD_NAME`. As in etcd, an empty variable is treated as
//! unset.

use apps_common::environment::{self, PREFIX};
use clap::{Args, Command};

use super::ServeArgs;

const PREFIXES: &[&str] = &[PREFIX, "ETCD_"];
/// etcd needs this variable to run on unsupported architectures. It is silently ignored.
const UNSUPPORTED_ARCH: &str = "ETCD_UNSUPPORTED_ARCH";

/// Binds every flag of `serve` to its environment variable.
pub fn read_by(serve: Command) -> Command {
    serve.mut_args(|arg| environment::bind(arg, PREFIXES))
}

/// Returns a warning for each variable that has a known prefix but matches no flag.
pub(crate) fn warnings(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let serve = ServeArgs::augment_args(Command::new("serve"));
    let names = names.into_iter().filter(|name| name != UNSUPPORTED_ARCH);
    environment::warnings(&serve, PREFIXES, names)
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
