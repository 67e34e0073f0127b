//! Compares a survivor with its cluster's archive.

use std::time::SystemTime;

use littleraft::raw::LogId;
use littleraft_archive::time::Utc;
use littleraft_archive::{Archive, ArchiveError, ArchivedEntry, Contents, TimelineId};
use littleraft_tools::recover::Survivor;

/// Compares the survivor with its cluster's archive, and recommends the newer one. `restore` is the
/// command that restores an archive.
///
/// # Errors
/// Returns an error if the archive cannot be read, or is empty as after a typo in its URL.
pub(super) fn compare_with_archive(
    survivor: &Survivor,
    archive: Option<&Archive>,
    restore: &str,
) -> Result<String, ArchiveError> {
    let Some(archive) = archive else {
        let line = "  archive:    not compared; if there is one, pass --archive-url, because it \
            may be newer\n";
        return Ok(line.into());
    };
    let contents = archive.contents()?;
    let entry = archive.last_entry(survivor.cluster)?;
    let mut lines = vec![match entry {
        Some(entry) => format!(
            "  archive:    ends at index {} of term {}, at {}",
            entry.position.index,
            entry.position.term,
            Utc(entry.time)
        ),
        None => "  archive:    has no restorable state of this cluster".into(),
    }];
    let later = last_other_timeline(&contents, survivor.cluster)
        .filter(|(time, _)| entry.is_none_or(|entry| entry.time < *time));
    if let Some(entry) = entry
        && let Some(advice) = advice(survivor, &entry, later.is_some(), restore)
    {
        lines.push(advice);
    }
    if let Some((time, timeline)) = later {
        lines.push(format!(
            "Another cluster has archived its state up to {}. If it has replaced this \
             cluster, do not recover; instead, run `{restore} --from-timeline {timeline}`.",
            Utc(time)
        ));
    }
    Ok(lines.join("\n") + "\n")
}

/// Returns the latest restorable time among the other clusters' timelines, and its timeline.
fn last_other_timeline(contents: &Contents, cluster: u64) -> Option<(SystemTime, TimelineId)> {
    let others = contents.0.iter().filter(|other| other.cluster != cluster);
    let ends = others.filter_map(|other| Some((*other.spans.last()?.time_range.end(), other.id)));
    ends.max_by_key(|(time, _)| *time)
}

/// Compares the survivor with the last archived entry of its own cluster. Returns `None` if the
/// survivor has all archived writes but a later timeline exists, because the better choice then
/// depends on whether that timeline's cluster has replaced this one.
fn advice(
    survivor: &Survivor,
    entry: &ArchivedEntry,
    has_later_timeline: bool,
    restore: &str,
) -> Option<String> {
    // Archived entries are committed, so they replace the survivor's entries of earlier terms.
    let order = |position: LogId| (position.term, position.index);
    if order(entry.position) > order(survivor.last) {
        Some(format!(
            "The archive is newer than this replica. To keep its writes, do not recover; instead, \
             run `{restore} --from-timeline {}`.",
            entry.timeline
        ))
    } else if has_later_timeline {
        None
    } else {
        Some(
            "This replica has all archived writes, so recovering it is better than a restore."
                .into(),
        )
    }
}
