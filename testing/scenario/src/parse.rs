//! Parses scenario commands.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::message::Body;
use littleraft_core::{
    Change, Entry, EntryKind, Index, LogId, Member, MemberId, Message, ReplicaId, Role, Timing,
};

/// The words of a command, its `name=value` options, and its text in quotes.
pub struct Words<'a> {
    words: Vec<&'a str>,
    options: Vec<(&'a str, &'a str)>,
    text: Option<&'a str>,
    /// The number of words up to the last one that the command has used.
    used: Cell<usize>,
}

impl<'a> Words<'a> {
    pub fn parse(line: &'a str) -> Self {
        let (before, text, after) = match line.split('"').collect::<Vec<_>>()[..] {
            [before] => (before, None, ""),
            [before, text, after] => (before, Some(text), after),
            _ => panic!("expected one pair of quotes"),
        };
        let mut words = Vec::new();
        let mut options = Vec::new();
        for word in before.split_whitespace().chain(after.split_whitespace()) {
            match word.split_once('=') {
                Some(option) => options.push(option),
                None => words.push(word),
            }
        }
        Self { words, options, text, used: Cell::new(0) }
    }

    pub fn get(&self, offset: usize) -> Option<&'a str> {
        let word = self.words.get(offset)?;
        self.used.update(|used| used.max(offset + 1));
        Some(word)
    }

    pub fn word(&self, offset: usize) -> &'a str {
        self.get(offset)
            .unwrap_or_else(|| panic!("missing argument after {:?}", self.words.join(" ")))
    }

    /// Returns the words from `offset` on.
    pub fn rest(&self, offset: usize) -> Vec<&'a str> {
        (offset..).map_while(|offset| self.get(offset)).collect()
    }

    /// Returns whether there is a `keyword` at `offset`. Any other word there remains unused.
    pub fn has(&self, offset: usize, keyword: &str) -> bool {
        self.words.get(offset) == Some(&keyword) && self.get(offset).is_some()
    }

    pub fn text(&self) -> &'a str {
        self.text.expect("the text should be in quotes")
    }

    /// Panics if the command has ignored its last words.
    pub fn finish(&self) {
        if let Some(word) = self.words.get(self.used.get()) {
            panic!("unexpected argument {word:?}");
        }
    }

    pub fn id(&self, offset: usize) -> u64 {
        number(self.word(offset))
    }

    pub fn link(&self) -> (u64, u64) {
        let (from, to) = self.word(1).split_once("->").expect("link should have the form 1->2");
        (number(from), number(to))
    }

    pub fn option(&self, name: &str) -> Option<&'a str> {
        let named = self.options.iter().find(|(key, _)| *key == name);
        named.map(|(_, value)| *value)
    }

    pub fn number(&self, name: &str) -> Option<u64> {
        self.option(name).map(number)
    }
}

pub fn number(word: &str) -> u64 {
    word.parse().unwrap_or_else(|_| panic!("expected a number, found {word:?}"))
}

/// Returns the data directory with which a replica starts, unless the scenario names another.
pub fn first_directory(id: u64) -> MemberId {
    MemberId::new(id, 100 + id)
}

pub fn time(word: &str) -> Duration {
    if let Some(millis) = word.strip_suffix("ms") {
        Duration::from_millis(number(millis))
    } else {
        Duration::from_secs(number(
            word.strip_suffix('s').expect("duration should have the form 5ms or 5s"),
        ))
    }
}

/// Parses a log such as `1@1-3@1,4@2`, or `4` for four entries from term 1.
pub fn log(text: &str) -> Vec<Entry> {
    let mut entries = Vec::new();
    if let Ok(count) = text.parse::<u64>() {
        return (1..=count).map(|index| entry(index, 1)).collect();
    }
    for run in text.split(',').filter(|run| !run.is_empty()) {
        let (first, last) = run.split_once('-').unwrap_or((run, run));
        let first = position(first);
        let last = position(last);
        entries.extend((first.index..=last.index).map(|index| entry(index, first.term)));
    }
    entries
}

/// Parses a membership change such as `add:4`, `replace:2:4`, `remove:2` or `address:2:x`. A new
/// member gets the data directory that `directory_of` returns for its id.
pub fn change(word: &str, directory_of: impl Fn(u64) -> Option<u64>) -> Change {
    let parts: Vec<&str> = word.split(':').collect();
    let id = || ReplicaId(number(parts[1]));
    let voter = |id: &str| Member {
        directory_id: directory_of(number(id)),
        ..Member::voter(number(id), format!("replica {id}"))
    };
    let join = |role, witness| {
        Change::Add(Member {
            role: Some(role),
            priority: parts.get(2).map_or(0, |word| number(word) as u32),
            witness,
            ..voter(parts[1])
        })
    };
    let add = |role| join(role, false);
    match parts[0] {
        "add" => add(Role::Voter),
        "witness" => join(Role::Voter, true),
        "replace" => Change::Add(Member {
            replaces: Some(id()),
            address: format!("replica {}", parts[parts.len() - 1]),
            ..voter(parts[2])
        }),
        "spare" => add(Role::Learner),
        "remove" => Change::Remove(id()),
        "voter" => Change::SetRole(id(), Role::Voter),
        "learner" => Change::SetRole(id(), Role::Learner),
        "address" => Change::SetAddress(id(), parts[2].replace('_', " ")),
        "priority" => Change::SetPriority(id(), number(parts[2]) as u32),
        "timing" => {
            Change::SetTiming(Timing { heartbeat: time(parts[1]), election: time(parts[2]) })
        }
        other => panic!("unknown change {other:?}"),
    }
}

pub fn position(word: &str) -> LogId {
    let (index, term) = word.split_once('@').expect("position should have the form 5@2");
    LogId::new(number(index), number(term))
}

pub fn entry(index: u64, term: u64) -> Entry {
    Entry {
        position: LogId::new(index, term),
        proposal: 0,
        kind: EntryKind::Command,
        time: index,
        checksum: 0,
        payload: Bytes::from(format!("{index}@{term}")),
    }
}

/// Returns the message with the fields that the options of a command override.
pub fn with_overrides(mut message: Message, words: &Words<'_>) -> Message {
    let set = |field: &mut u64, name| *field = words.number(name).unwrap_or(*field);
    set(&mut message.cluster, "cluster");
    set(&mut message.from.replica.0, "from");
    set(&mut message.to.replica.0, "to");
    set(&mut message.process, "process");
    if let Body::AppendEntries(append) = &mut message.body {
        let acknowledged = words.number("acknowledged").map(Index);
        append.acknowledged = acknowledged.or(append.acknowledged);
    }
    if let Body::AppendEntriesReply(reply) = &mut message.body {
        set(&mut reply.request.rpc_id.0, "rpc_id");
    }
    set(&mut message.term, "term");
    set(&mut message.from.directory_id, "directory_id");
    set(&mut message.to.directory_id, "meant_for");
    message
}
