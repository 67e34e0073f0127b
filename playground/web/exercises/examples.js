// Scripts to watch, for the tour's chapters on replication, snapshots, membership and pre-vote.

const IDLE = 'deliver all until idle';
const ROUND_TRIP = ['deliver all', 'deliver all'];
const withLeader = ids => [`cluster ${ids} sync=auto`, 'timeout 1', IDLE, 'heartbeat 1', IDLE];

export const examples = [
  {
    name: 'log-repair',
    title: "Repairing a follower's log",
    about: 'A former leader returns with entries that were never committed.',
    setup: withLeader('1 2 3'),
    script: [
      ['The leader is isolated, and appends two writes that it cannot commit.', 'cut 1', 'propose 1 "x=1"', 'propose 1 "x=2"'],
      ['Replica 2 is elected, and commits other entries at the same indexes.', 'timeout 2', IDLE, 'propose 2 "x=3"', IDLE],
      ['Replica 3 takes over. It assumes that all followers have its log, until they reject a request.', 'crash 2', 'restart 2', 'timeout 3', IDLE],
      ['Replica 1 is reconnected. Each AppendEntries names the entry before the new ones. Replica 1 lacks entry 3 of term 2 (3@2), so it rejects the request, and steps down because of the later term.', 'heal 1', 'heartbeat 3', ...ROUND_TRIP],
      ['The leader retries from 1@1, on which the logs agree. Replica 1 replaces its conflicting entries.', ...ROUND_TRIP],
    ],
    conclusion: 'The logs match again. The writes x=1 and x=2 are gone, but their clients were never told that they had succeeded.',
  },
  {
    name: 'snapshot',
    title: 'Catching up from a snapshot',
    about: 'A replica can replace the applied entries of its log with a snapshot of its state.',
    setup: withLeader('1 2 3'),
    script: [
      ['Replica 3 is down while two writes are committed.', 'crash 3', 'propose 1 "x=1"', 'propose 1 "x=2"', IDLE],
      ['The leader takes a snapshot, and discards the entries up to index 3.', 'compact 1 3'],
      ['Replica 3 returns. It rejects the heartbeat, because it lacks entry 3.', 'restart 3', 'heartbeat 1', ...ROUND_TRIP],
      ['The leader no longer has the missing entries, so it sends its snapshot.', ...ROUND_TRIP],
      ['Later entries are replicated as usual.', 'propose 1 "x=3"', IDLE],
    ],
    conclusion: 'Only committed entries are ever in a snapshot, so each replica can take one whenever it likes.',
  },
  {
    name: 'joint-consensus',
    title: 'Changing the voters',
    about: 'The set of voters is itself stored in the log, in entries marked "config" and "joint". Replica 4 is a learner, which receives the log but does not vote. It will replace replica 3.',
    setup: [...withLeader('1 2 3'), 'join 4', 'change 1 spare:4', IDLE, 'heartbeat 1', IDLE, 'heartbeat 1', IDLE],
    script: [
      ['After checking with a no-op that the new voters work, the leader appends a joint configuration. Decisions now need a majority of 1, 2 and 3, and also a majority of 1, 2 and 4.', 'change 1 voter:4 remove:3'],
      ['Once the joint configuration is committed, the leader appends the new one: 1, 2 and 4.', ...ROUND_TRIP],
      ['Once that is committed too, replica 3 is no longer needed.', IDLE],
    ],
    conclusion: 'At no time could the old voters and the new voters have made separate decisions.',
  },
  {
    name: 'membership-bug',
    title: 'The membership bug of 2015',
    about: 'The thesis changes one voter at a time, without a joint configuration, because the old and the new majorities then overlap. That fails if two leaders start different changes. Here, replicas 1 to 4 are voters, and replica 5 is a learner.',
    rule: 'A leader commits an entry from its own term before it changes the voters (Ongaro, 2015). This library also uses joint consensus.',
    mutant: 'p29b',
    setup: [...withLeader('1 2 3 4'), 'join 5', 'change 1 spare:5', IDLE, 'heartbeat 1', IDLE, 'heartbeat 1', IDLE],
    script: [
      ['The leader promotes replica 5, but the entry reaches only replica 5.', 'cut 1-2', 'cut 1-3', 'cut 1-4', 'cut 2-5', 'change 1 voter:5', IDLE],
      ['Replica 2 has not seen that change. It is elected by 3 and 4, and then loses contact with 4.', 'timeout 2', ...ROUND_TRIP, ...ROUND_TRIP, 'cut 2-4'],
      ['It removes replica 1 at once. Replicas 2 and 3 are a majority of the three remaining voters, so the change is committed.', 'change 2 remove:1', IDLE],
      ['According to the log of replica 1, there are five voters. Replicas 1, 4 and 5 are a majority of them, and elect it.', 'crash 1', 'restart 1', 'heal 1-4', 'timeout 1', IDLE, 'timeout 1', IDLE],
    ],
    conclusion: 'The majorities {2, 3} and {1, 4, 5} have no replica in common.',
  },
  {
    name: 'pre-vote',
    title: 'One broken link',
    about: 'Replicas 1 and 3 cannot reach each other, but both can reach replica 2. Replica 1 is the leader.',
    rule: 'A replica starts an election only after a successful pre-vote, and a replica with a live leader supports no candidate (thesis §9.6 and §4.2.3).',
    mutant: 'p08',
    setup: [...withLeader('1 2 3'), 'cut 1-3'],
    script: [
      ['Replica 3 receives no heartbeats, and times out. That takes a while, but replica 2 receives another heartbeat in the meantime, so its leader is alive.', 'timeout 3', 'heartbeat 1', 'deliver 1->2 1', 'deliver 2->1 1'],
      ['Replica 2 nevertheless votes for replica 3, and the healthy leader is deposed.', IDLE, 'heartbeat 1', IDLE],
      ['Now replica 1 receives no heartbeats. Its log is too old to win, but its higher term deposes the leader.', 'timeout 1', IDLE, 'heartbeat 3', IDLE],
    ],
    conclusion: 'No guarantee is violated, but the cluster has no leader again, and writes must wait. Switch the rule on: replica 1 then remains the leader.',
  },
];
