//! The parts of a replica's configuration that `serve` and the offline commands share.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The default for `--members`: a single-replica cluster.
pub const DEFAULT_MEMBERS: &str = "1=127.0.0.1:7000";

/// The subdirectory of the data directory that the library passes to a durable state machine.
pub(crate) const STATE_DIR: &str = "state";

/// The name prefix of the empty file that identifies the app and its format, as in `format-sql-2`.
const FORMAT_PREFIX: &str = "format-";

/// Rejects the data directory of another app or format. The cluster token does not, because the
/// library only compares it when a replica joins.
pub(crate) fn check_format(data_dir: &Path, format: &str) -> Result<(), String> {
    // An inaccessible data directory is reported when it is opened.
    for file in fs::read_dir(data_dir).into_iter().flatten().flatten() {
        let name = file.file_name();
        let found = name
            .to_str()
            .and_then(|name| name.strip_prefix(FORMAT_PREFIX));
        if let Some(found) = found.filter(|found| *found != format) {
            return Err(format!(
                "{} has the format `{found}`, but this binary needs `{format}`; run the app and \
                 version that wrote it",
                data_dir.display()
            ));
        }
    }
    Ok(())
}

/// Records the format for [`check_format`].
pub(crate) fn record_format(data_dir: &Path, format: &str) -> io::Result<()> {
    let path = data_dir.join(format!("{FORMAT_PREFIX}{format}"));
    let mut options = File::options();
    options.append(true).create(true).mode(0o600).open(path)?;
    Ok(())
}

/// Returns the library's token for `--cluster-token`. It includes the format, so that replicas of
/// different apps never form a cluster.
pub(crate) fn cluster_token(format: &str, flag: Option<&str>) -> String {
    flag.map_or_else(|| format.into(), |token| format!("{format}/{token}"))
}
