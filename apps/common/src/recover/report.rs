//! The output of the `recover` command.

use std::path::Path;
use std::time::SystemTime;

use littleraft::membership::{Member, ReplicaId};
use littleraft::raw::LogId;
use littleraft_archive::time::Utc;
use littleraft_archive::{Archive, ArchiveError, ArchivedEntry, Contents, TimelineId};
use littleraft_tools::recover::Survivor;

/// Describes the log and the membership of the stopped replica in `dir`.
pub(super) fn describe_survivor(
    survivor: &Survivor,
    dir: &Path,
    format_id: fn(ReplicaId) -> String,
) -> String {
    let Survivor {
        replica,
        cluster,
        term,
        last,
        committed,
        ..
    } = survivor;
    let replica = format_id(*replica);
    let snapshot = survivor.snapshot.map(place);
    let snapshot = snapshot.unwrap_or_else(|| "none".into());
    let torn = if survivor.is_torn {
        ", followed by a torn write that was never acknowledged"
    } else {
        ""
    };
    let members = survivor.membership.members.iter();
    let members: Vec<String> = members
        .map(|entry| member(entry, survivor, format_id))
        .collect();
    format!(
        "replica {replica} in {}, of cluster {cluster:x}\n  \
           log:        ends at {}{torn}; latest term is {term}\n  \
           committed:  up to index {committed} or later\n  \
           snapshot:   {snapshot}\n  \
           members:    {}\n",
        dir.display(),
        place(*last),
        members.join("\n              "),
    )
}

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
        return Ok("  archive:    not compared; if there is one, pass --archive-url, because it may be newer\n".into());
    };
    let (contents, entry) = (archive.contents()?, archive.last_entry(survivor.cluster)?);
    let mut lines = vec![match entry {
        Some(entry) => format!(
            "  archive:    ends at {}, at {}",
            place(entry.position),
            Utc(entry.time)
        ),
        None => "  archive:    has no restorable state of this cluster".into(),
    }];
    let later = last_other_timeline(&contents, survivor.cluster)
        .filter(|(time, _)| entry.is_none_or(|entry| entry.time < *time));
    lines.extend(entry.and_then(|entry| advice(survivor, &entry, later.is_some(), restore)));
    lines.extend(later.map(|(time, timeline)| {
        format!(
            "Another cluster has archived its state up to {}. If it has replaced this \
             cluster, do not recover; instead, run `{restore} --from-timeline {timeline}`.",
            Utc(time)
        )
    }));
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

fn place(position: LogId) -> String {
    format!("index {} of term {}", position.index, position.term)
}

fn member(member: &Member, survivor: &Survivor, format_id: fn(ReplicaId) -> String) -> String {
    let own = match (member.id == survivor.replica, member.witness) {
        (true, _) => " (this member)",
        (false, true) => " (witness)",
        (false, false) => "",
    };
    format!("{} {}{own}", format_id(member.id), member.address)
}

/// Describes what `command` does if it is run with `--accept-data-loss`. `more` contains additional
/// list items, each of which ends with a newline.
pub(super) fn describe_consequences(survivor: &Survivor, command: &str, more: &str) -> String {
    let last = survivor.last;
    let unsure = match last.index - survivor.committed {
        0 => String::new(),
        1 => format!(
            "- entry {} may never have been committed, but will be applied\n",
            last.index
        ),
        _ => format!(
            "- entries {} to {} may never have been committed, but will be applied\n",
            survivor.committed + 1,
            last.index
        ),
    };
    format!(
        "{command} --accept-data-loss makes it the only member of a new cluster:\n\
         - entries on other members after {} are lost, even if they were acknowledged\n\
         {unsure}{more}\
         - the other members cannot rejoin: stop them permanently, and move their data \
         directories aside before adding them again\n\
         If several members survived, recover only the one whose log ends with the highest term, \
         and then the highest index.\n\
         Nothing was changed yet.\n",
        place(last),
    )
}
