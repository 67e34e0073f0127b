//! Command-line flags for `clap`, shared by all binaries that use an archive.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::Args;

use crate::archive::Archive;
use crate::error::ArchiveError;
use crate::names::TimelineId;
use crate::read::RecoveryTarget;
use crate::seal::Key;
use crate::time;
use crate::write::Settings;

/// The flags for a replica that writes an archive.
#[derive(Args, Clone, Debug)]
pub struct WriteArgs {
    /// Archive for point-in-time recovery: s3://bucket/prefix, gs://..., az://..., or a directory
    /// that all members share [default: none]. Use the same value on all members.
    #[arg(long)]
    pub archive_url: Option<String>,
    /// File containing the key that encrypts the archive [default: none]. Generate one with
    /// `openssl rand -hex 32`.
    #[arg(long, requires = "archive_url")]
    pub archive_key_file: Option<PathBuf>,
    /// Maximum time by which the archive may lag behind the cluster.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    pub archive_max_lag: Duration,
    /// Interval between snapshots in the archive.
    #[arg(long, default_value = "1h", value_parser = parse_duration)]
    pub archive_snapshot_interval: Duration,
    /// How far back point-in-time recovery is possible.
    #[arg(long, default_value = "14d", value_parser = parse_duration)]
    pub archive_retention: Duration,
}

/// The flags for a command that reads an archive.
#[derive(Args, Clone, Debug)]
pub struct KeyArgs {
    /// File containing the key of an encrypted archive.
    #[arg(long, env = "LITTLE_RAFT_ARCHIVE_KEY_FILE")]
    pub archive_key_file: Option<PathBuf>,
}

/// The flags that select a point in time.
#[derive(Args, Clone, Debug)]
pub struct RecoveryTargetArgs {
    /// The encryption key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// Point in time, such as '2026-12-20 03:12:07' or '10m ago' [default: the newest]. The time is
    /// in UTC unless it ends with an offset such as +02:00.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    pub at: Option<SystemTime>,
    /// Like --at, but in cluster time. Use it if --at is ambiguous because a clock jumped.
    #[arg(long, value_name = "TIME", value_parser = time::parse, conflicts_with = "at")]
    pub at_cluster_time: Option<SystemTime>,
    /// Timeline in which to look up the point in time. Required if more than one matches.
    #[arg(long, value_name = "ID")]
    pub from_timeline: Option<TimelineId>,
}

/// The flags that control what a restore writes.
#[derive(Args, Clone, Copy, Debug)]
pub struct AccessArgs {
    /// Run the whole restore in a temporary directory, and discard the result.
    #[arg(long)]
    pub dry_run: bool,
    /// Restore without write access to the archive. Pass the same point in time to all members
    /// instead of --timeline.
    #[arg(long)]
    pub read_only: bool,
}

impl AccessArgs {
    /// Prepares an archive for restoring a member. Only the first member needs write access.
    ///
    /// # Errors
    /// Returns an error if the restore needs write access and the archive is not writable.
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
    /// Returns the archive and its settings, or `None` if no archive is configured.
    ///
    /// # Errors
    /// Returns an error if the URL or the key file is invalid.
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
    /// Opens the archive at `url`.
    ///
    /// # Errors
    /// Returns an error if the URL or the key file is invalid.
    pub fn open(&self, url: &str) -> Result<Archive, ArchiveError> {
        open(url, self.archive_key_file.as_deref())
    }
}

impl RecoveryTargetArgs {
    /// Opens the archive at `url`, restricted to the selected timeline if there is one.
    ///
    /// # Errors
    /// Returns an error if the URL or the key file is invalid.
    pub fn open(&self, url: &str) -> Result<Archive, ArchiveError> {
        let archive = self.key.open(url)?;
        Ok(match self.from_timeline {
            Some(id) => archive.in_timeline(id),
            None => archive,
        })
    }

    /// Returns whether a time was given.
    pub fn has_time(&self) -> bool {
        self.at.is_some() || self.at_cluster_time.is_some()
    }

    /// Returns the selected recovery target.
    pub fn target<M>(&self) -> RecoveryTarget<M> {
        let at = self.at.map(RecoveryTarget::At);
        at.or(self.at_cluster_time.map(RecoveryTarget::ClusterTime))
            .unwrap_or(RecoveryTarget::Newest)
    }
}

fn open(url: &str, key_file: Option<&Path>) -> Result<Archive, ArchiveError> {
    let key = key_file.map(Key::read).transpose()?;
    let archive = Archive::open(url)?;
    Ok(match key {
        Some(key) => archive.with_key(key),
        None => archive,
    })
}

fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    // Reject 0, because other tools use it to mean "never".
    let min = Duration::from_millis(10);
    let max = Duration::from_secs(100 * 366 * 86_400);
    let duration = humantime::parse_duration(text).ok();
    let duration = duration.filter(|parsed| (min..=max).contains(parsed));
    duration.ok_or("expected a duration between 10ms and 100y, such as 500ms, 10m, 6h or 14d")
}
