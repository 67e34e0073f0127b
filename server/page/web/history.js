// The moments and events of a run, in order.

/** Older events are forgotten, so that a page may stay open for days. */
const EVENTS_MAX = 12000;
/** Moments without an event are kept this long: the plots show them. */
const QUIET_MAX = 10 * 60 * 1000;
const SAMPLE_EVERY = 900;

export class History {
  frames = [];
  /** `{ time, replica, kind, text, frame }`: each knows the moment that shows its outcome. */
  events = [];
  /** From ids to names. Replicas that are gone still have theirs in old texts. */
  names = new Map();
  /** The figures of the group, about one a second. */
  samples = [];
  /** Each time that somebody began to lead: `{ time, before, after, gone }`. `before` is the change before, and `gone` the end. */
  changes = [];

  get last() {
    return this.frames.at(-1);
  }

  /** Adds the next moment. */
  add(frame) {
    const before = this.last;
    // Each moment has a time of its own, so that one can step from each to the next.
    if (before && frame.time <= before.time) frame.time = before.time + 0.001;
    for (const replica of frame.replicas) {
      this.names.set(replica.id, replica.name);
      replica.since = sinceWhen(replica, before, frame.time);
    }
    this.frames.push(frame);
    for (const event of frame.events ?? []) this.events.push({ ...event, frame });
    const leader = leaderOf(frame);
    this.#change(leader, frame.time);
    this.#sample(leader, frame);
    if (this.frames.length % 1000 === 0) this.#forget(frame.time);
  }

  #change(leader, time) {
    const last = this.changes.at(-1);
    const same = leader && last?.after.id === leader.id && last.after.term === leader.term;
    if (last && !same) last.gone ??= time;
    if (same) last.gone = undefined;
    else if (leader) this.changes.push({ time, before: last, after: leader });
  }

  #sample(leader, { time, replicas }) {
    const last = this.samples.at(-1);
    if (last && time - last.time < SAMPLE_EVERY) return;
    // Clients write through all replicas. The slowest one's times hold for all.
    const slowest = name => Math.max(...replicas.map(({ figures }) => figures?.[name] ?? 0)) || null;
    const figures = leader?.figures && { ...leader.figures, median: slowest('median'), p99: slowest('p99') };
    this.samples.push({ time, figures: figures ?? null });
  }

  #forget(now) {
    this.events = this.events.slice(-EVENTS_MAX);
    const first = this.events[0]?.frame.time ?? now;
    const stays = frame => (frame.events?.length ? frame.time >= first : frame.time > now - QUIET_MAX);
    this.frames = this.frames.filter(stays);
    this.samples = this.samples.filter(sample => sample.time > now - QUIET_MAX);
  }
}

/** Returns since when a replica is in its condition. */
function sinceWhen(replica, before, now) {
  const old = before?.replicas.find(({ id }) => id === replica.id);
  return old && old.condition === replica.condition ? old.since : now;
}

/** Returns the index of the last frame up to a time, or -1. */
export function lastBefore(frames, time) {
  let [low, high] = [0, frames.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (frames[middle].time <= time) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}

/** Returns the replica that leads. One that nobody can reach may still believe that it does. */
export function leaderOf(frame) {
  const leaders = frame.replicas.filter(({ state, condition }) => state === 'leader' && condition === 'runs');
  return leaders.reduce((best, next) => (best && best.term >= next.term ? best : next), null);
}
