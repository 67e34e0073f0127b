//! The output of the `recover` command.

use std::path::Path;

use little_raft::cluster::Member;
use little_raft::raw::LogId;
use little_raft_tools::recover::Survivor;

/// Describes the log and the membership of the stopped replica in `dir`.
pub fn describe_survivor(survivor: &Survivor, dir: &Path) -> String {
    let Survivor {
        replica,
        cluster,
        term,
        last,
        committed,
        ..
    } = survivor;
    let snapshot = survivor.snapshot.map(place);
    let snapshot = snapshot.unwrap_or_else(|| "none".into());
    let torn = if survivor.is_torn {
        ", followed by a torn write that was never acknowledged"
    } else {
        ""
    };
    let unfinished = if survivor.is_unfinished {
        "  recovery:   interrupted by a crash; it completes on the next start\n"
    } else {
        ""
    };
    let members = survivor.membership.members.iter();
    let members: Vec<String> = members.map(|entry| member(entry, survivor)).collect();
    format!(
        "replica {replica} in {}, of cluster {cluster:x}\n\
        {unfinished}  \
           log:        ends at {}{torn}; latest term is {term}\n  \
           committed:  up to index {committed} or later\n  \
           snapshot:   {snapshot}\n  \
           members:    {}\n",
        dir.display(),
        place(*last),
        members.join("\n              "),
    )
}

fn place(position: LogId) -> String {
    format!("index {} of term {}", position.index, position.term)
}

fn member(member: &Member, survivor: &Survivor) -> String {
    let own = match (member.id == survivor.replica, member.witness) {
        (true, _) => " (this member)",
        (false, true) => " (witness)",
        (false, false) => "",
    };
    format!("{} {}{own}", member.id, member.address)
}

/// Describes what `command` does if it is run with `--accept-data-loss`. `more` contains additional
/// list items, each of which ends with a newline.
pub fn describe_consequences(survivor: &Survivor, command: &str, more: &str) -> String {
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
