//! The parts of a replica's configuration that `serve` and the offline commands share.

/// The default for `--members`: a single-replica cluster.
pub const DEFAULT_MEMBERS: &str = "1=127.0.0.1:7000";

/// The subdirectory of the data directory that the library passes to a durable state machine.
pub(crate) const STATE_DIR: &str = "state";

/// Parses one item of `--members`.
pub fn member(text: &str) -> Result<(u64, String), String> {
    let (id, address) = text.split_once('=').ok_or("expected ID=HOST:PORT")?;
    let id = id
        .parse()
        .map_err(|_| format!("invalid replica ID {id:?}"))?;
    Ok((id, address.to_owned()))
}
