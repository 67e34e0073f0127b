// Why the leader changed: the few events that explain it, in order.

import { leaderOf } from './history.js';

/** Events longer before a leader's end aren't its cause. */
const BEFORE_MAX = 10 * 1000;
/** A new leader may say so a little later than it's seen. */
const LATE_MAX = 1000;

/** Returns who led before a moment, who leads now, and why. */
export function lastChange({ changes, events }, frame) {
  const change = changes.findLast(({ time }) => time <= frame.time);
  if (!change) return null;
  const leads = leaderOf(frame);
  const [fallen, end] = leads ? [change.before, change.time + LATE_MAX] : [change, frame.time];
  // What made the old leader one isn't the reason for its end.
  const begin = Math.max(fallen?.time ?? 0, (fallen?.gone ?? change.time) - BEFORE_MAX);
  const near = events.filter(({ time }) => begin < time && time <= end);
  const causes = near.filter(event => event.is_cause);
  if (!leads) return { before: change.after, after: null, why: list(causes[0], causes.at(-1)) };
  const own = near.filter(event => event.replica === change.after.id && event.kind === 'election');
  // The first cause says what befell the old leader, and the new one's last words are that it leads.
  return { before: fallen?.after, after: change.after, why: list(causes[0], own.findLast(event => event.is_cause), own.at(-1)) };
}

const list = (...events) => [...new Set(events)].filter(Boolean);
