//! Construction of an engine, and accessors for its driver.

use littleraft_core::{Config, ConfigError, Input, Now, Restored};

use super::*;

impl<M: RawStateMachine> Engine<M> {
    /// Creates an engine from the `restored` log. `applied` is the state machine's last applied
    /// index, and `saved` lists the indices of the stored snapshots, oldest first.
    ///
    /// # Errors
    ///
    /// Fails if the Raft configuration is invalid.
    pub fn new(
        config: Config,
        engine: EngineConfig,
        restored: Restored,
        applied: u64,
        saved: impl IntoIterator<Item = u64>,
        now: Now,
    ) -> Result<Self, ConfigError> {
        let base = restored.base.position.index;
        let compaction = Compaction::new(engine, &restored, applied, saved);
        let newest = restored.tail.last().map_or(0, |entry| entry.time);
        let snapshot_sender = SnapshotSender::new(config.first_number(), engine.snapshot_rate);
        let mut raft = Raft::new(config, restored, now)?;
        if applied > base {
            raft.step(now, Input::Applied(applied));
        }
        let (for_commands, numbers) = NumberGenerator::pair(engine.random);
        Ok(Self {
            clock: ClusterClock::new(now, newest),
            config: engine,
            proposals: Proposals::new(for_commands, engine.max_proposal_bytes),
            reads: Reads::new(),
            queries: LeaderQueries::default(),
            changes: Changes::default(),
            transfers: Vec::new(),
            deadlines: Deadlines::default(),
            default_deadlines: Deadlines::default(),
            numbers,
            leadership: (0, None),
            leader_timers: None,
            rejected: None,
            applying: applied,
            applied: Applied {
                index: applied,
                ..Applied::default()
            },
            backlog: Backlog::new(raft.last().index),
            health: Health::default(),
            has_digests: false,
            addresses: AddressBook::new(raft.config().id),
            others_form_majority: false,
            peer_warnings: BTreeMap::new(),
            compaction,
            snapshot_sender,
            events: EventCollector::new(raft.membership().version),
            batch: ProposalBatch::default(),
            pause_detector: PauseDetector::default(),
            stepped_at: 0,
            snapshot_abandoned_at: None,
            member_file: None,
            unreadable: None,
            stopping: None,
            raft,
            outputs: EngineOutputs::default(),
        })
    }

    /// Enables periodic comparison of state digests, unless the configuration disables it.
    pub(crate) fn compare_digests(&mut self) {
        self.has_digests = self.config.digest_interval != Duration::MAX;
    }

    /// Keeps the member file up to date, and stops for a repair if old data is corrupt.
    pub fn enable_repairs(&mut self) {
        self.member_file = Some(MemberFileTimer::new());
    }

    /// Returns the Raft core.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Returns the offset of cluster time from the monotonic clock, in nanoseconds.
    pub fn time_ahead(&self) -> u64 {
        self.clock.ahead()
    }

    /// Returns the most recent rejection of this replica's connection by a peer, or `None` if a
    /// leader has been found since that rejection.
    pub fn rejected_by(&self) -> Option<&Rejected> {
        self.rejected.as_ref()
    }

    /// Returns the number of pending requests.
    pub fn open(&self) -> usize {
        self.proposals.open() + self.reads.open() + self.queries.open() + self.changes.open()
    }
}
