// Determines whether the cluster can accept writes, and lists its problems.

import { leaderOf } from './history.js';

/** The replication lag, in entries, from which a follower is reported as a problem. */
const LAG_THRESHOLD = 1000;

/** Returns the cluster's health in a frame. Witnesses count toward the quorum. */
export function healthOf(frame) {
  const voters = frame.replicas.filter(({ part }) => part === 'voter' || part === 'witness');
  const responding = voters.filter(({ condition }) => condition === 'runs');
  const leader = leaderOf(frame);
  const needed = Math.floor(voters.length / 2) + 1;
  const health = {
    all: voters.length,
    up: responding.length,
    needed,
    missing: needed - responding.length,
    spare: responding.length - needed,
    gone: voters.every(({ condition }) => condition === 'runs' || condition === 'down'),
    unknown: voters.filter(({ condition }) => condition === 'unknown').length,
    leader: leader?.name,
    problems: problemsOf(frame, leader),
  };
  const verdict = verdictOf(health);
  const hasFaults = frame.replicas.some(replica => faultsOf(replica).length > 0);
  return { ...health, verdict: hasFaults && levels[verdict] === 'good' ? 'faulty' : verdict };
}

function verdictOf({ all, up, needed, unknown, leader }) {
  if (all === 0) return 'empty';
  if (unknown) return leader ? 'following' : 'notFollowing';
  if (up < needed) return 'noMajority';
  if (!leader) return 'noLeader';
  return up === all ? 'healthy' : 'degraded';
}

/** The severity of each verdict. */
export const levels = { empty: 'wait', following: 'good', notFollowing: 'wait', noMajority: 'bad', noLeader: 'wait', degraded: 'warn', faulty: 'warn', healthy: 'good' };

function problemsOf(frame, leader) {
  const members = frame.replicas.filter(({ part, condition }) => part !== 'none' && condition !== 'unknown');
  const replication = members.flatMap(replica => {
    if (replica.condition !== 'runs') return [{ replica, kind: replica.condition }];
    const follower = leader?.followers?.find(({ id }) => id === replica.id);
    if (follower?.gets_snapshot) return [{ replica, kind: 'snapshot' }];
    const behind = follower ? behindLeader(leader, follower) : 0;
    return behind >= LAG_THRESHOLD ? [{ replica, kind: 'behind', behind }] : [];
  });
  return [...frame.replicas.flatMap(faultsOf), ...replication];
}

const faultsOf = replica => (replica.condition === 'runs' ? replica.faults ?? [] : []).map(kind => ({ replica, kind }));

/** Returns the number of the leader's entries that are not yet durable on a follower. */
export const behindLeader = (leader, follower) => Math.max(0, leader.log.written - follower.flushed);
