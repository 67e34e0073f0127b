// Synthetic test data: frames of a live cluster.

const names = ['ada', 'ben', 'cara', 'dan', 'eve', 'finn', 'gus'];
const idOf = at => `a1b2c3d4e5f6000${at + 1}`;

/**
 * Returns a frame. `down` and `conditions` identify replicas by their index. By default, a running
 * replica is the leader if there is a quorum.
 */
export function frameAt(time, { size = 3, down = [], long = false, leader, behind = {}, conditions = {}, entries = 12345, term = 5, events } = {}) {
  const name = at => (long ? `little-raft-${at}.little-raft-peers.production.svc.cluster.local` : names[at]);
  const all = Array.from({ length: size }, (_, at) => at);
  const condition = at => conditions[at] ?? (down.includes(at) ? 'down' : 'runs');
  const running = all.filter(at => condition(at) === 'runs');
  const leaderIndex = leader === undefined ? (running.length > size / 2 ? running.find(at => at > 0) : -1) : leader;
  const wave = length => Math.sin(time / length);
  const metrics = {
    writes: 1280 + 200 * wave(9000), syncs: 96 + 9 * wave(7000),
    median: 0.68 + 0.1 * wave(5000), p99: 2.1 + wave(3000),
  };
  const replicas = all.map(at => {
    const written = entries - (behind[at] ?? 0) - (condition(at) === 'runs' ? 0 : 900);
    const log = { written, synced: written - (at === leaderIndex ? 4 : 2), committed: written - 9, applied: written - 12 };
    const followers = running.filter(other => other !== at).map(other => ({ id: idOf(other), synced: entries - (behind[other] ?? 0) - 2, lag: (behind[other] ?? 0) + 2, round_trip: 0.41 + other }));
    return {
      id: idOf(at), name: name(at), state: at === leaderIndex ? 'leader' : leaderIndex === -1 && at === running[0] ? 'candidate' : 'follower', role: 'voter',
      condition: condition(at), term, leader: leaderIndex >= 0 ? idOf(leaderIndex) : undefined, log,
      ...(at === leaderIndex ? { followers, metrics } : { timer: { elapsed: (time / 3) % 180, timeout: 300 + 40 * at } }),
    };
  });
  return { time, replicas, health: healthOf(replicas), ...(events ? { events } : {}) };
}

/** Imitates the server's verdict, for the few states that these frames have. */
function healthOf(replicas) {
  const count = condition => replicas.filter(replica => replica.condition === condition).length;
  const [all, up, unreported] = [replicas.length, count('runs'), count('unknown')];
  const needed = Math.floor(all / 2) + 1;
  const leader = replicas.find(({ state }) => state === 'leader')?.name;
  const verdicts = { noMajority: up < needed, noLeader: !leader, partial: unreported > 0, degraded: up < all, healthy: true };
  const verdict = Object.keys(verdicts).find(name => verdicts[name]);
  return { verdict, leader, all, up, down: count('down'), needed, members: all, unreported };
}

const event = (at, kind, en, zh, is_cause = false) => (time => ({ time, replica: at === null ? undefined : idOf(at), kind, is_cause, text: { en, zh } }));

/** The events of one failover and the old leader's return. `term` is the old leader's term. */
export const story = (old, next, term) => [
  event(2, 'data', 'took 48 ms to flush its log.', '刷盘用了 48 毫秒。'),
  event(old, 'remark', 'was killed.', '被杀死。', true),
  event(next, 'trouble', `lost its connection to ${idOf(old)}.`, `与 ${idOf(old)} 的连接断开。`),
  event(next, 'election', `asks for votes in term ${term + 1}, because it has heard nothing from ${idOf(old)} for 312 ms.`, `在任期 ${term + 1} 请求投票，因为 312 毫秒没有听到 ${idOf(old)} 的消息。`, true),
  event(2, 'election', `votes for ${idOf(next)} in term ${term + 1}.`, `在任期 ${term + 1} 投票给 ${idOf(next)}。`),
  event(next, 'election', `leads term ${term + 1}, with 2 of 3 votes.`, `在任期 ${term + 1} 当选领导者，获得 3 票中的 2 票。`),
  event(old, 'remark', 'was started.', '已启动。'),
  event(old, 'data', 'has all entries of the leader.', '已有领导者的全部日志。'),
];
const STEPS = 8;

/** Returns the term after the given number of events. */
export const termAfter = count => Math.ceil(count / STEPS) + 1;

/** Returns `count` frames with one event each, the last at `end`. */
export function past(count, end, options = {}) {
  return Array.from({ length: count }, (_, at) => {
    const turn = Math.floor(at / STEPS);
    const step = at % STEPS;
    const time = end - (count - at) * 250;
    const [old, next] = turn % 2 ? [1, 0] : [0, 1];
    const scene = { down: step > 0 && step < 6 ? [old] : [], leader: step === 0 ? old : step < 5 ? -1 : next, term: turn + (step < 3 ? 1 : 2) };
    return frameAt(time, { entries: 2000 + at, ...options, ...scene, events: [story(old, next, turn + 1)[step](time)] });
  });
}
