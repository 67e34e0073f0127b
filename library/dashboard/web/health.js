// Presents the health of the cluster, which the server has determined.

import { leaderOf } from './history.js';

/** The replication lag, in entries, from which a follower is listed below the verdict. */
const LAG_THRESHOLD = 1000;

/** The severity of each verdict. */
export const levels = {
  empty: 'wait', noMajority: 'bad', outOfReach: 'bad', noLeader: 'wait', notFollowing: 'wait', leaderPaused: 'bad',
  leaderFull: 'bad', leaderSlow: 'bad', degraded: 'warn', faulty: 'warn', partial: 'wait', healthy: 'good',
};

/** Lists the problems of the members in a frame. */
export function problemsOf(frame) {
  const leader = leaderOf(frame);
  const members = frame.replicas.filter(({ role, condition }) => role !== 'none' && condition !== 'unknown');
  return members.flatMap(replica => {
    const follower = leader?.followers?.find(({ id }) => id === replica.id);
    const kinds = [replica.condition !== 'runs' && replica.condition, ...faultsOf(replica, leader), lagOf(follower)];
    return kinds.filter(Boolean).map(kind => ({ replica, kind, behind: follower?.lag }));
  });
}

function faultsOf({ condition, faults = [] }, leader) {
  if (condition !== 'runs' && condition !== 'cut-off') return [];
  // The verdict or the condition may already imply that there is no leader.
  return leader && condition === 'runs' ? faults : faults.filter(fault => fault !== 'no-leader');
}

const lagOf = follower => (follower?.needs_snapshot ? 'snapshot' : follower?.lag >= LAG_THRESHOLD && 'behind');
