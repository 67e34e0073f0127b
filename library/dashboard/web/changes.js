// Selects the events that explain the last leader change.

import { leaderOf } from './history.js';

/** Events more than this long before a leader's failure are not considered causes. */
const BEFORE_MAX = 10 * 1000;
/** A new leader's election event may arrive up to this long after the change is observed. */
const LATE_MAX = 1000;

/** Returns the previous and current leader at `frame`, and the events that explain the change. */
export function lastChange({ changes, events }, frame) {
  const change = changes.findLast(({ time }) => time <= frame.time);
  if (!change) return null;
  const hasLeader = leaderOf(frame);
  const [previous, end] = hasLeader ? [change.before, change.time + LATE_MAX] : [change, frame.time];
  // Exclude the events that led to the old leader's election.
  const begin = Math.max(previous?.time ?? 0, (previous?.endedAt ?? change.time) - BEFORE_MAX);
  const recent = events.filter(({ time }) => begin < time && time <= end);
  const failure = previous ? failureOf(previous, recent) : [];
  if (!hasLeader) {
    const election = recent.findLast(event => event.is_cause && event.kind === 'election' && event.frame.time >= change.endedAt);
    return { before: change.after, after: null, why: list(...failure, election) };
  }
  // The last election event of the new leader records that it was elected.
  const ofNewLeader = recent.filter(event => event.replica === change.after.id && event.kind === 'election');
  return { before: previous?.after, after: change.after, why: list(...failure, ofNewLeader.findLast(event => event.is_cause), ofNewLeader.at(-1)) };
}

/**
 * Returns the events that explain the end of a leadership: the last action on the leader, unless that
 * has undone a fault, and its own reason for stepping down. What happens to a follower ends none.
 */
function failureOf({ after: leader, endedAt }, events) {
  const own = events.filter(event => event.replica === leader.id);
  const action = own.findLast(({ kind, time }) => kind === 'remark' && time <= endedAt);
  return [action?.is_cause && action, own.find(event => event.is_cause && event.kind !== 'remark')];
}

const list = (...events) => [...new Set(events)].filter(Boolean);
