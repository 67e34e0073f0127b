// Suggests what to try next in the sandbox.

/** Returns the advice for the state of a cluster. */
export function adviceFor({ replicas, messages, cut }) {
  const voters = replicas.filter(({ role }) => role === 'voter');
  const running = voters.filter(({ state }) => state);
  const [leader, formerLeader] = running.filter(({ state }) => state === 'leader').sort((a, b) => b.term - a.term);
  const stalled = running.find(({ isDiskHung, log }) => isDiskHung && log.synced < log.written);
  if (running.length <= voters.length / 2) return 'Without a majority, the cluster can neither elect a leader nor commit. Restart a replica.';
  if (messages.length) return 'Messages are in flight. Deliver them, or see what happens if you drop or duplicate one.';
  if (stalled) return `Replica ${stalled.id} cannot acknowledge its new entries until you resume its disk.`;
  if (!leader) return 'There is no leader. Time out a replica that can reach a majority, and it starts an election.';
  if (formerLeader) return `Replica ${formerLeader.id} has not noticed that it was replaced. Send it a write or a read, and see whether that succeeds.`;
  return adviceWithLeader(leader, replicas, cut);
}

function adviceWithLeader({ id, entries, log }, replicas, cut) {
  const down = replicas.find(({ state }) => !state);
  const lagging = replicas.find(other => other.state && other.log.committed < log.committed);
  if (entries.every(({ content }) => content === 'no-op')) return `Replica ${id} is the leader. Send it a write.`;
  if (log.committed < log.written) return `Replica ${id} has not committed its last entry, which needs a majority. Restore that and send a heartbeat, or time out another replica.`;
  if (down) return `All writes are committed, although replica ${down.id} is down. Restart it, and send a heartbeat.`;
  if (cut.length) return 'All writes are committed. Time out a replica that cannot reach the leader, or heal the links.';
  if (lagging) return `All writes are committed, but replica ${lagging.id} does not know that yet. Send a heartbeat.`;
  return `All writes are committed on all replicas. Crash or isolate replica ${id}, and see whether they survive.`;
}
