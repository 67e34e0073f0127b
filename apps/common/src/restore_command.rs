//! The restore command that an empty member logs if its archive may have data.

use std::path::{Path, PathBuf, absolute};
use std::time::SystemTime;
use std::{env, fs};

use littleraft_archive::args::WriteArgs;

/// A command that restores the newest archived state into one member's data directory. Its paths
/// are absolute, so that it works in any working directory.
#[derive(Clone, Debug)]
pub struct RestoreCommand {
    words: Vec<String>,
    data_dir: PathBuf,
}

impl RestoreCommand {
    /// Returns the `subcommand` of the running binary. `flags` identify the member and its cluster.
    pub fn new(
        subcommand: &[&str],
        archive: &WriteArgs,
        data_dir: &Path,
        flags: impl IntoIterator<Item = String>,
    ) -> Self {
        let mut words = vec![full_path(&env::current_exe().unwrap_or_default())];
        words.extend(subcommand.iter().map(|&word| word.into()));
        words.extend(archive.archive_url.iter().map(|url| {
            if url.contains("://") {
                url.clone()
            } else {
                full_path(url.as_ref())
            }
        }));
        let key_file = archive.archive_key_file.as_deref().map(full_path);
        words.extend(key_file.map(|file| format!("--archive-key-file={file}")));
        words.extend(flags);
        words.push(format!("--data-dir={}", full_path(data_dir)));
        let data_dir = data_dir.into();
        Self { words, data_dir }
    }

    /// Returns instructions for the operator, which end with the command in backticks.
    pub fn hint(&self) -> String {
        format!(
            "stop them and restore each one, adding the --timeline that the first restore prints \
             to the others. For this member, run `{}{}`",
            self.move_aside().unwrap_or_default(),
            Vec::from_iter(self.words.iter().map(|word| quote(word))).join(" ")
        )
    }

    /// Returns the command that moves the data directory aside, if it has files. A restore requires
    /// an empty directory, and a waiting member has already created an empty log in it.
    fn move_aside(&self) -> Option<String> {
        fs::read_dir(&self.data_dir).ok()?.next()?.ok()?;
        let (dir, now) = (full_path(&self.data_dir), SystemTime::UNIX_EPOCH.elapsed());
        let aside = format!("{dir}.{}", now.unwrap_or_default().as_secs());
        Some(format!("mv {} {} && ", quote(&dir), quote(&aside)))
    }
}

/// Returns an absolute path without a trailing slash.
fn full_path(path: &Path) -> String {
    let path = absolute(path).unwrap_or_else(|_| path.into());
    path.components().as_path().display().to_string()
}

/// Quotes a word for a POSIX shell, if necessary.
fn quote(word: &str) -> String {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "-_=/.,:@".contains(char);
    if word.chars().all(is_plain) {
        word.into()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_are_quoted() {
        assert_eq!(quote("--members=1=a:1,2=b:1"), "--members=1=a:1,2=b:1");
        assert_eq!(quote("it's $HOME"), r"'it'\''s $HOME'");
    }
}
