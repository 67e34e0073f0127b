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
  const causes = recent.filter(event => event.is_cause);
  if (!hasLeader) return { before: change.after, after: null, why: list(causes[0], causes.at(-1)) };
  const ofNewLeader = recent.filter(event => event.replica === change.after.id && event.kind === 'election');
  // The first causal event describes the old leader's failure. The last election event of the new
  // leader records that it was elected.
  return { before: previous?.after, after: change.after, why: list(causes[0], ofNewLeader.findLast(event => event.is_cause), ofNewLeader.at(-1)) };
}

const list = (...events) => [...new Set(events)].filter(Boolean);
