//! Identifies the executable or the shared library that contains this code.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::{env, io};

use crc32c::Crc32cWriter;

/// Returns the size and the checksum of that file, which is read once per process.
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
    let mut checksum = Crc32cWriter::new(io::sink());
    let bytes = io::copy(&mut File::open(path()?)?, &mut checksum)?;
    Ok(bytes << 32 | u64::from(checksum.crc32c()))
}

/// Only Linux names the file of an address without unsafe code.
fn path() -> io::Result<PathBuf> {
    let executable = env::current_exe()?;
    if !cfg!(target_os = "linux") {
        return Ok(executable);
    }
    let maps = fs::read("/proc/self/maps")?;
    let mapped = mapped_file(&String::from_utf8_lossy(&maps), path as *const () as usize);
    // This link opens the running file even if an upgrade has replaced the one at its path.
    Ok(mapped.filter(|file| *file != executable).unwrap_or("/proc/self/exe".into()))
}

/// Returns the file that `maps`, in the format of proc_pid_maps(5), lists for an address.
fn mapped_file(maps: &str, address: usize) -> Option<PathBuf> {
    maps.lines().find_map(|line| {
        let (start, end) = line.split_once(' ')?.0.split_once('-')?;
        let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
        range.contains(&address).then_some(line[line.find('/')?..].into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_library_is_found_by_its_address() {
        let maps = "\
            5000-6000 r-xp 00000000 fe:00 11   /usr/bin/python3\n\
            6000-7000 rw-p 00000000 00:00 0    [heap]\n\
            7000-a000 r-xp 00002000 fe:00 12   /opt/my service/libservice.so\n";
        assert_eq!(mapped_file(maps, 0x7000), Some("/opt/my service/libservice.so".into()));
        assert_eq!(mapped_file(maps, 0x6000), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn own_code_is_in_the_executable() {
        let maps = fs::read_to_string("/proc/self/maps").unwrap();
        assert_eq!(mapped_file(&maps, path as *const () as usize), env::current_exe().ok());
        assert!(executable_id().is_some());
    }
}
