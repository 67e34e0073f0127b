// The frames and events of a run, in time order.

/** Older events are discarded, so that the dashboard can stay open for days. */
const EVENTS_MAX = 12000;
/** How long frames without events are retained for the charts. */
const RETENTION = 10 * 60 * 1000;
const SAMPLE_INTERVAL = 900;

export class History {
  frames = [];
  /** `{ time, replica, kind, text, frame }`, where `frame` shows the event's effect. */
  events = [];
  /** Maps IDs to names, including removed replicas that old events refer to. */
  names = new Map();
  /** Cluster metrics, sampled about once per second. */
  samples = [];
  /**
   * Leader changes: `{ time, before, after, endedAt }`. `before` is the previous change, and `endedAt`
   * is when the leadership ended.
   */
  changes = [];

  get last() {
    return this.frames.at(-1);
  }

  /** Appends a frame. */
  add(frame) {
    const before = this.last;
    // Timestamps must be unique so that the user can step from frame to frame.
    if (before && frame.time <= before.time) frame.time = before.time + 0.001;
    for (const replica of frame.replicas) this.names.set(replica.id, replica.name);
    this.frames.push(frame);
    for (const event of frame.events ?? []) this.events.push({ ...event, frame });
    const leader = leaderOf(frame);
    this.#recordLeader(leader, frame.time);
    this.#recordSample(leader, frame);
    if (this.frames.length % 1000 === 0) this.#prune(frame.time);
  }

  #recordLeader(leader, time) {
    const last = this.changes.at(-1);
    const isSameLeader = leader && last?.after.id === leader.id && last.after.term === leader.term;
    if (last && !isSameLeader) last.endedAt ??= time;
    if (isSameLeader) last.endedAt = undefined;
    else if (leader) this.changes.push({ time, before: last, after: leader });
  }

  #recordSample(leader, { time, replicas }) {
    const last = this.samples.at(-1);
    if (last && time - last.time < SAMPLE_INTERVAL) return;
    // Any replica's disk can delay a commit, so report the highest sync latency.
    const slowest = name => Math.max(...replicas.map(({ metrics }) => metrics?.[name] ?? 0)) || null;
    const metrics = leader?.metrics && { ...leader.metrics, median: slowest('median'), p99: slowest('p99') };
    this.samples.push({ time, metrics: metrics ?? null });
  }

  #prune(now) {
    this.events = this.events.slice(-EVENTS_MAX);
    const first = this.events[0]?.frame.time ?? now;
    const isRetained = frame => (frame.events?.length ? frame.time >= first : frame.time > now - RETENTION);
    this.frames = this.frames.filter(isRetained);
    this.samples = this.samples.filter(sample => sample.time > now - RETENTION);
  }
}

/**
 * Returns the reachable leader with the highest term. An unreachable replica may still consider
 * itself the leader.
 */
export function leaderOf(frame) {
  const leaders = frame.replicas.filter(({ state, condition }) => state === 'leader' && condition === 'runs');
  return leaders.reduce((best, next) => (best && best.term >= next.term ? best : next), null);
}

/** Returns a replica's term, or a question mark if nothing has been reported about it. */
export const termOf = ({ term, is_inferred, condition }) => (is_inferred && condition !== 'runs' ? '?' : term);
