//! Identifies the running executable.

use std::fs::File;
use std::sync::LazyLock;
use std::{env, io};

use crc32c::Crc32cWriter;

/// Returns the size and the checksum of the executable, which is read once per process.
pub(super) fn executable_id() -> Option<u64> {
    static ID: LazyLock<Option<u64>> = LazyLock::new(|| {
        let warn = |error: &io::Error| {
            tracing::warn!(%error, "cannot read the executable, so a divergence is only reported");
        };
        read().inspect_err(warn).ok()
    });
    *ID
}

fn read() -> io::Result<u64> {
    // On Linux, this is the running file even if an upgrade has replaced the one at its path.
    let mut file = File::open("/proc/self/exe").or_else(|_| File::open(env::current_exe()?))?;
    let mut checksum = Crc32cWriter::new(io::sink());
    let bytes = io::copy(&mut file, &mut checksum)?;
    Ok(bytes << 32 | u64::from(checksum.crc32c()))
}
