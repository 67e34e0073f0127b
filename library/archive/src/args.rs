//! Flags for `clap`, so that all programs with an archive have the same.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::Args;

use crate::{Archive, ArchiveError, HistoryId, Key, Moment, Settings, time};

/// The flags of a replica that writes an archive.
#[derive(Args, Clone, Debug)]
pub struct WriteArgs {
    /// Archive from which any moment can be restored: s3://bucket/prefix, gs://..., az://..., or a directory that all members share
    /// [default: none]. Give all members the same.
    #[arg(long)]
    pub archive_url: Option<String>,
    /// File with the key that encrypts the archive [default: none]; `openssl rand -hex 32` makes one.
    #[arg(long, requires = "archive_url")]
    pub archive_key_file: Option<PathBuf>,
    /// Time by which the archive may be behind.
    #[arg(long, default_value = "1s", value_parser = duration)]
    pub archive_max_lag: Duration,
    /// Time between two snapshots in the archive.
    #[arg(long, default_value = "1h", value_parser = duration)]
    pub archive_snapshot_interval: Duration,
    /// Time for which a moment can be restored.
    #[arg(long, default_value = "14d", value_parser = duration)]
    pub archive_retention: Duration,
}

/// The flag of a command that reads an archive.
#[derive(Args, Clone, Debug)]
pub struct KeyArgs {
    /// File with the key of the archive, if that is encrypted.
    #[arg(long, env = "LITTLE_RAFT_ARCHIVE_KEY_FILE")]
    pub archive_key_file: Option<PathBuf>,
}

/// The flags that choose a moment.
#[derive(Args, Clone, Debug)]
pub struct MomentArgs {
    /// The key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// Moment of the archive, like '2026-12-20 03:12:07' or '10m ago' [default: the newest]. It is in UTC, unless it ends like +02:00.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    pub at: Option<SystemTime>,
    /// Like --at, but in cluster time. Use it if --at is ambiguous because a clock jumped.
    #[arg(long, value_name = "TIME", value_parser = time::parse, conflicts_with = "at")]
    pub at_cluster_time: Option<SystemTime>,
    /// History in which to look for the moment; required if more than one could be meant.
    #[arg(long, value_name = "ID")]
    pub from_history: Option<HistoryId>,
}

/// The flags that control what a restore writes.
#[derive(Args, Clone, Copy, Debug)]
pub struct AccessArgs {
    /// Run the whole restore in a temporary directory, and discard the result.
    #[arg(long)]
    pub dry_run: bool,
    /// Restore without write access to the archive. Give all members the same point in time
    /// instead of --history.
    #[arg(long)]
    pub read_only: bool,
}

impl AccessArgs {
    /// Prepares an archive for the restore of a member. Only the first member needs write access.
    ///
    /// # Errors
    /// If the restore must write to the archive, and can't.
    pub fn apply(self, mut archive: Archive, is_first: bool) -> Result<Archive, ArchiveError> {
        if self.dry_run {
            archive = archive.dry_run();
        }
        if self.read_only {
            archive = archive.read_only();
        }
        if is_first {
            archive.check_writable()?;
        }
        Ok(archive)
    }
}

impl WriteArgs {
    /// Returns the archive and its settings, if the flags name one.
    ///
    /// # Errors
    /// If the URL or the key can't be used.
    pub fn open(&self) -> Result<Option<(Archive, Settings)>, ArchiveError> {
        let settings = Settings {
            max_lag: self.archive_max_lag,
            snapshot_interval: self.archive_snapshot_interval,
            retention: self.archive_retention,
        };
        let open = |url| Ok((open(url, self.archive_key_file.as_deref())?, settings));
        self.archive_url.as_deref().map(open).transpose()
    }
}

impl KeyArgs {
    /// Returns the archive at this URL.
    ///
    /// # Errors
    /// If the URL or the key can't be used.
    pub fn open(&self, url: &str) -> Result<Archive, ArchiveError> {
        open(url, self.archive_key_file.as_deref())
    }
}

impl MomentArgs {
    /// Returns the archive at this URL, in which only the chosen history counts.
    ///
    /// # Errors
    /// If the URL or the key can't be used.
    pub fn open(&self, url: &str) -> Result<Archive, ArchiveError> {
        let archive = self.key.open(url)?;
        Ok(self
            .from_history
            .into_iter()
            .fold(archive, Archive::in_history))
    }

    /// Returns whether a time was given.
    pub fn has_time(&self) -> bool {
        self.at.is_some() || self.at_cluster_time.is_some()
    }

    /// Returns the moment.
    pub fn moment<M>(&self) -> Moment<M> {
        let at = self.at.map(Moment::At);
        at.or(self.at_cluster_time.map(Moment::ClusterTime))
            .unwrap_or(Moment::Newest)
    }
}

fn open(url: &str, key_file: Option<&Path>) -> Result<Archive, ArchiveError> {
    let key = key_file.map(Key::read).transpose()?;
    Ok(key.into_iter().fold(Archive::open(url)?, Archive::with_key))
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    // In some programs 0 stands for "never", so it is refused here.
    let (least, most) = (
        Duration::from_millis(10),
        Duration::from_secs(100 * 366 * 86_400),
    );
    let duration = humantime::parse_duration(text).ok();
    let duration = duration.filter(|parsed| (least..=most).contains(parsed));
    duration.ok_or("write it like 500ms, 10m, 6h or 14d; it may be 10ms to 100y")
}
