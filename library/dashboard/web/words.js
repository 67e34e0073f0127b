// All dashboard strings, in English and Chinese. A test checks that both have the same keys.

import { createContext, useContext } from './preact.js';

const is = n => (n === 1 ? 'is' : 'are');
const failures = n => (n === 1 ? 'failure' : 'failures');
const missing = ({ up, needed }) => needed - up;
const spare = ({ up, needed }) => up - needed;
const areAllDown = ({ all, up, down }) => up + down === all;

/** Prefixes a numeric name like `2`, which is ambiguous in a sentence. */
const named = (name, what) => (/^\d{1,3}$/.test(name) ? `${what} ${name}` : name);
const subject = name => named(name, 'Replica');
const replica = name => named(name, 'replica');
const fuben = name => named(name, '副本');

const en = {
  language: 'en',
  other: '中文',
  fullStop: '.',
  subject,
  replica,
  title: 'Little Raft',
  modes: { watch: 'Live cluster', demo: 'Demo' },
  health: 'Health',

  empty: () => 'No replicas discovered yet.',
  noMajority: h => `No quorum: ${h.up} of ${h.all} online. Writes are blocked until ${missing(h)} more ${is(missing(h))} back.`,
  outOfReach: h => `No quorum: ${h.up} of ${h.all} online. Writes are blocked, unless the others can reach each other.`,
  noLeader: h => `No leader: ${h.up} of ${h.all} online. Writes are blocked until a majority is connected and elects one.`,
  notFollowing: () => 'This replica has no leader.',
  leaderPaused: h => `Writes are blocked: ${replica(h.leader)} is the leader, but its state machine is paused.`,
  leaderFull: h => `Writes are blocked: ${replica(h.leader)} is the leader, but its disk is full.`,
  leaderSlow: h => `Requests are slow or blocked: ${replica(h.leader)} is the leader, but cannot serve a read in time.`,
  degraded: h => `${h.all - h.up} of ${h.all} ${is(h.all - h.up)} ${areAllDown(h) ? 'down' : 'unreachable'}: writes continue. `
    + (spare(h) ? `The cluster tolerates ${spare(h)} more ${failures(spare(h))}.` : 'Another failure will block writes.'),
  faulty: h => `${subject(h.leader)} is the leader, but not all replicas are healthy.`,
  partial: h => `${subject(h.leader)} is the leader, and writes continue. The health of ${h.unreported} of ${h.members} is unknown.`,
  healthy: h => `Healthy: ${replica(h.leader)} is the leader, ${h.up} of ${h.all} online. `
    + (spare(h) ? `The cluster tolerates ${spare(h)} ${failures(spare(h))}.` : 'Any failure will block writes.'),
  unreportedWhy: 'Some replicas send no reports to this dashboard. If it is configured to merge theirs, the log has the cause.',
  lost: since => `No updates from the server since ${since}. Showing the last known state while reconnecting.`,
  lostFor: time => `Last update: ${time} ago.`,
  unreachable: 'Cannot reach the dashboard server. Retrying.',
  problem: {
    silent: (name, since) => `${subject(name)} ${since ? `has not responded since ${since}` : 'is not responding'}.`,
    starts: name => `${subject(name)} is starting.`,
    joining: name => `${subject(name)} is waiting to join the cluster. See its log for the cause.`,
    paused: name => `${subject(name)} is paused.`,
    'cut-off': name => `${subject(name)} is running, but has no contact with the leader.`,
    down: name => `${subject(name)} is down.`,
    behind: (name, entries) => `${subject(name)} is ${entries} entries behind the leader.`,
    snapshot: name => `${subject(name)} is receiving a snapshot because the leader has compacted the entries it needs.`,
    mismatch: name => `${subject(name)} has had a digest mismatch with another replica since it started. See its log.`,
    outvoted: name => `${subject(name)} has had a digest mismatch with the majority. Unless an upgrade changed the digest, its state has diverged.`,
    diverged: name => `${subject(name)} has diverged from the other replicas, and serves no requests. Its log names the entries and the remedy.`,
    'apply-paused': name => `${subject(name)} cannot apply a command. See its log for the cause.`,
    'disk-full': name => `${subject(name)} has a full disk.`,
    'snapshot-failing': name => `${subject(name)} cannot take a snapshot. See its log for the cause.`,
    repairing: name => `${subject(name)} is repairing lost or corrupt data.`,
    moved: name => `${subject(name)} does not run at its recorded address.`,
    'awaits-role': name => `${subject(name)} is catching up, or waiting for a change of its role.`,
    'no-leader': name => `${subject(name)} does not know the leader.`,
    'cannot-read': name => `${subject(name)} cannot serve a read in time, because it is lagging or has no quorum.`,
  },

  majorityTitle: (all, spare) => (spare ? `Why ${all} replicas tolerate ${spare} ${failures(spare)}, but not ${spare + 1}` : `Why ${all === 1 ? 'one replica' : `${all} replicas`} cannot tolerate a failure`),
  majorityWhy: (all, needed) => `A write needs a majority: ${needed} of ${all}. A minority must wait, because it may be missing committed writes.`,
  majorityRow: (down, left, enough) => [`${down} down`, `${left} left`, enough ? 'writable' : 'no quorum'],
  majorityNow: 'now',

  states: { leader: 'leader', follower: 'follower', candidate: 'candidate', 'pre-candidate': 'pre-candidate' },
  roles: { voter: '', learner: 'learner', witness: 'witness', none: 'not a member' },
  conditions: { runs: 'running', silent: 'unreachable', unknown: 'unknown', starts: 'starting', joining: 'joining', paused: 'paused', 'cut-off': 'partitioned', down: 'down' },
  term: 'term',
  group: 'Cluster',
  drawing: 'Diagram of the replicas. The table below contains the same information.',
  termLegend: 'Each election starts a new term, and each term has at most one leader.',
  ringLegend: 'The arc around a follower is its election timer. Every message from the leader resets it. When it expires, the follower starts an election.',
  behindShort: n => `${n} behind`,
  snapshot: 'receiving snapshot',

  logs: 'Logs',
  columns: { replica: 'Replica', state: 'State', term: 'Term', log: 'Log', behind: 'Replication lag', roundTrip: 'Round-trip time', actions: 'Actions' },
  entries: (from, to) => `entries ${from} to ${to}`,
  logText: (l, n) => `written ${n(l.written)}, synced ${n(l.synced)}, committed ${n(l.committed)}, applied ${n(l.applied)}`,
  behind: n => `${n} behind the leader`,
  farBehind: n => `${n} entries before this range`,
  emptyLog: 'empty',
  noReport: 'not reported',
  upToDate: 'up to date',
  roundTrip: time => `round trip ${time}`,
  electionTimeout: time => `timeout ${time}`,
  stagesTitle: "A write is safe once it is committed",
  stages: { written: 'Written', synced: 'Synced', committed: 'Committed', applied: 'Applied' },
  stagesWhy: {
    written: () => "The entry is in this replica's log, but possibly only in memory.",
    synced: () => "The entry is on this replica's disk and survives a crash.",
    committed: (all, needed) => `Every future leader will have the entry. A leader commits an entry from its own term, and with it all earlier entries, once a majority (${needed} of ${all}) has it on disk.`,
    applied: () => 'The state machine has applied the entry, so reads can see it.',
  },

  happened: 'Events',
  leaderWhy: (before, after) => (before ? `Why the leader changed from ${replica(before)} to ${replica(after)}` : `Why ${replica(after)} is the leader`),
  noLeaderWhy: 'Why there is no leader',
  anyReplica: 'All replicas',
  anyKind: 'All types',
  wholeGroup: 'Cluster',
  byReplica: 'Replica',
  byKind: 'Type',
  kinds: { election: 'Elections', members: 'Membership', data: 'Storage', trouble: 'Failures', remark: 'Notes' },
  nothing: 'No events yet.',
  idle: 'No writes in this period.',
  noMatch: 'No events match the filters.',
  past: time => `Viewing history: ${time}`,
  ago: time => `${time} ago`,
  earlier: 'Earlier',
  later: 'Later',
  now: 'Back to live',

  actions: { kill: 'Kill', start: 'Start', pause: 'Pause', resume: 'Resume', 'cut-off': 'Isolate', reconnect: 'Reconnect', replace: 'Replace' },
  add: 'Add a replica',
  actionTitles: {
    kill: 'Kill the process (SIGKILL)', start: 'Restart the process', pause: 'Suspend the process (SIGSTOP)', resume: 'Resume the process (SIGCONT)',
    'cut-off': 'Drop all messages to and from other replicas', reconnect: 'End the network partition', replace: 'Remove this replica and add a new, empty one',
  },
  actionsWhy: 'Pause suspends the process but keeps its connections open. Isolate drops all its peer messages. Replace swaps a failed replica for a new one.',
  failed: 'The server is not responding.',
  tryIt: 'Write and read',
  tryWhy: 'Each request is sent to one of the replicas, which need not be the leader.',
  key: 'Key', value: 'Value', put: 'Put', get: 'Get', watch: 'Watch', stop: 'Stop watching',
  copy: 'Copy', copied: 'Copied', copyOf: what => `Copy the command for ${what}`,
  answers: 'Responses',
  got: (key, value) => (value === null ? `${key} does not exist` : `${key} = ${value}`),
  watching: key => `Changes to ${key} will appear here.`,

  plots: 'Last five minutes',
  plotTitles: { writes: 'Throughput (writes/s)', times: 'Sync latency', syncs: 'Syncs per write' },
  lines: { writes: 'writes', median: 'median', p99: 'p99', syncs: 'syncs' },
  units: { ms: 'ms', s: 's', min: 'min', h: 'h', d: 'd' },
};

const zh = {
  language: 'zh',
  other: 'English',
  fullStop: '。',
  subject: fuben,
  replica: fuben,
  title: 'Little Raft',
  modes: { watch: '运行中的集群', demo: '演示' },
  health: '健康状况',

  empty: () => '还没有已知的副本。',
  noMajority: h => `没有多数：${h.all} 个副本中只有 ${h.up} 个应答。再有 ${missing(h)} 个恢复之前，无法写入。`,
  outOfReach: h => `没有多数：${h.all} 个副本中只有 ${h.up} 个应答。除非其余副本之间仍能通信，否则无法写入。`,
  noLeader: h => `没有领导者：${h.all} 个副本中有 ${h.up} 个应答。多数副本互相连通并选出领导者之前，无法写入。`,
  notFollowing: () => '这个副本没有领导者。',
  leaderPaused: h => `无法写入：${fuben(h.leader)} 是领导者，但它的状态机已暂停。`,
  leaderFull: h => `无法写入：${fuben(h.leader)} 是领导者，但它的磁盘已满。`,
  leaderSlow: h => `请求缓慢或受阻：${fuben(h.leader)} 是领导者，但无法及时完成读取。`,
  degraded: h => `${h.all} 个副本中有 ${h.all - h.up} 个${areAllDown(h) ? '停机' : '没有应答'}：写入照常。` + (spare(h) ? `还可以再坏 ${spare(h)} 个。` : '再坏一个，写入就会停止，直到它恢复。'),
  faulty: h => `${fuben(h.leader)} 是领导者，但有副本不正常。`,
  partial: h => `${fuben(h.leader)} 是领导者，写入照常。${h.members} 个副本中有 ${h.unreported} 个状况未知。`,
  healthy: h => `一切正常：${fuben(h.leader)} 是领导者，${h.all} 个副本中有 ${h.up} 个应答。` + (spare(h) ? `可以坏 ${spare(h)} 个。` : '坏一个，写入就会停止，直到它恢复。'),
  unreportedWhy: '有些副本没有向这个仪表盘发送报告。如果已配置合并它们的仪表盘，原因见运行日志。',
  lost: since => `从 ${since} 起没有服务器的消息。页面显示的是最后已知的情况，并在不断重试。`,
  lostFor: time => `已有 ${time}。`,
  unreachable: '本页面的服务器没有应答。页面会不断重试。',
  problem: {
    silent: (name, since) => `${fuben(name)} ${since ? `从 ${since} 起` : ''}没有应答。`,
    starts: name => `${fuben(name)} 正在启动。`,
    joining: name => `${fuben(name)} 正在等待加入集群，原因见它的运行日志。`,
    paused: name => `${fuben(name)} 已暂停。`,
    'cut-off': name => `${fuben(name)} 正在运行，但与领导者失去联系。`,
    down: name => `${fuben(name)} 已停机。`,
    behind: (name, entries) => `${fuben(name)} 比领导者落后 ${entries} 条日志。`,
    snapshot: name => `${fuben(name)} 正在接收快照：它缺少的日志，领导者已经没有了。`,
    mismatch: name => `${fuben(name)} 启动以来，状态摘要曾与另一个副本不一致，详见它的运行日志。`,
    outvoted: name => `${fuben(name)} 的状态摘要曾与多数副本不一致。除非升级改变了摘要算法，否则它的状态已经出现分歧。`,
    diverged: name => `${fuben(name)} 的状态与其他副本不一致，已停止处理请求。相关条目和解决办法见它的运行日志。`,
    'apply-paused': name => `${fuben(name)} 无法应用命令，原因见它的运行日志。`,
    'disk-full': name => `${fuben(name)} 的磁盘已满。`,
    'snapshot-failing': name => `${fuben(name)} 无法生成快照，原因见它的运行日志。`,
    repairing: name => `${fuben(name)} 正在修复丢失或损坏的数据。`,
    moved: name => `${fuben(name)} 没有运行在登记的地址上。`,
    'awaits-role': name => `${fuben(name)} 正在追赶日志，或在等待角色变更。`,
    'no-leader': name => `${fuben(name)} 不知道谁是领导者。`,
    'cannot-read': name => `${fuben(name)} 无法及时完成读取，因为它落后或没有多数。`,
  },

  majorityTitle: (all, spare) => (spare ? `为什么 ${all} 个副本可以坏 ${spare} 个，不能坏 ${spare + 1} 个` : `为什么 ${all} 个副本一个也不能坏`),
  majorityWhy: (all, needed) => `写入需要多数：${all} 个中的 ${needed} 个。不足多数的副本无法知道其他副本写了什么，所以它们等待。`,
  majorityRow: (down, left, enough) => [`坏 ${down} 个`, `剩 ${left} 个`, enough ? '写入照常' : '写入停止'],
  majorityNow: '现在',

  states: { leader: '领导者', follower: '跟随者', candidate: '候选者', 'pre-candidate': '预候选者' },
  roles: { voter: '', learner: '学习者', witness: '见证者', none: '不是成员' },
  conditions: { runs: '运行中', silent: '没有应答', unknown: '未知', starts: '正在启动', joining: '正在加入', paused: '已暂停', 'cut-off': '已断开', down: '停机' },
  term: '任期',
  group: '集群',
  drawing: '副本排成一圈。下面的表格用文字说明同样的内容。',
  termLegend: '任期是领导者的编号：每次选举开始一个新任期。',
  ringLegend: '跟随者外圈的弧线是它的选举计时器。领导者的每条消息都会让它归零。弧线满一圈时，跟随者就请求投票。',
  behindShort: n => `落后 ${n}`,
  snapshot: '正在接收快照',

  logs: '日志',
  columns: { replica: '副本', state: '状态', term: '任期', log: '日志', behind: '落后于领导者', roundTrip: '往返时间', actions: '操作' },
  entries: (from, to) => `第 ${from} 到 ${to} 条`,
  logText: (l, n) => `已写入 ${n(l.written)}，已刷盘 ${n(l.synced)}，已提交 ${n(l.committed)}，已应用 ${n(l.applied)}`,
  behind: n => `比领导者落后 ${n} 条`,
  farBehind: n => `在这一段之前 ${n} 条`,
  emptyLog: '空',
  noReport: '没有报告',
  upToDate: '与领导者一致',
  roundTrip: time => `往返 ${time}`,
  electionTimeout: time => `超时 ${time}`,
  stagesTitle: '写入提交以后才安全',
  stages: { written: '已写入', synced: '已刷盘', committed: '已提交', applied: '已应用' },
  stagesWhy: {
    written: () => '这条日志已在这个副本中，但可能只在内存里。',
    synced: () => '这条日志已在这个副本的磁盘上，崩溃后仍然存在。',
    committed: (all, needed) => `以后的每个领导者都会有这条日志。领导者自己任期的日志存到多数副本（${all} 个中的 ${needed} 个）的磁盘之后，它才提交这条日志以及之前的所有日志。`,
    applied: () => '状态机已经执行了它，读者可以看到结果。',
  },

  happened: '发生了什么',
  leaderWhy: (before, after) => (before ? `领导者为什么从${fuben(before)} 换成${fuben(after)}` : `${fuben(after)} 为什么是领导者`),
  noLeaderWhy: '为什么没有领导者',
  anyReplica: '全部副本',
  anyKind: '全部类型',
  wholeGroup: '集群',
  byReplica: '副本',
  byKind: '类型',
  kinds: { election: '选举', members: '成员', data: '数据', trouble: '故障', remark: '说明' },
  nothing: '还没有发生什么。',
  idle: '这段时间没有写入。',
  noMatch: '没有符合筛选条件的事件。',
  past: time => `现在显示的是过去：${time}`,
  ago: time => `${time}前`,
  earlier: '更早',
  later: '更晚',
  now: '回到现在',

  actions: { kill: '杀死', start: '启动', pause: '暂停', resume: '继续', 'cut-off': '断开', reconnect: '接通', replace: '替换' },
  add: '增加一个副本',
  actionTitles: {
    kill: '立即结束进程', start: '重新启动进程', pause: '让进程停一会儿', resume: '让进程继续运行',
    'cut-off': '不让任何消息进出', reconnect: '重新让消息通过', replace: '移除它，并加入一个新的空副本',
  },
  actionsWhy: '暂停：进程停住，连接还在。断开：消息进不去，也出不来。替换：副本停机之后，由一个新的副本接替。',
  failed: '服务器没有应答。',
  tryIt: '写入和读取',
  tryWhy: '每个请求会发给某一个副本，它不必是领导者。',
  key: '键', value: '值', put: '写入', get: '读取', watch: '监视', stop: '停止监视',
  copy: '复制', copied: '已复制', copyOf: what => `复制“${what}”的命令`,
  answers: '应答',
  got: (key, value) => (value === null ? `${key} 没有值` : `${key} = ${value}`),
  watching: key => `${key} 的变化会显示在这里。`,

  plots: '最近几分钟',
  plotTitles: { writes: '每秒写入次数', times: '刷盘延迟', syncs: '每次写入的刷盘次数' },
  lines: { writes: '写入', median: '中位数', p99: 'p99', syncs: '刷盘' },
  units: { ms: '毫秒', s: '秒', min: '分钟', h: '小时', d: '天' },
};

export const languages = { en, zh };

/** Provides the strings in the user's language to all components. */
export const Words = createContext(en);
export const useWords = () => useContext(Words);

/** Returns the previously chosen language, or else the browser's. */
export function initialLanguage() {
  const chosen = storedLanguage();
  if (chosen in languages) return chosen;
  return navigator.language.toLowerCase().startsWith('zh') ? 'zh' : 'en';
}

function storedLanguage() {
  // If the browser blocks local storage, the language selection lasts only until the page is
  // closed.
  try { return localStorage.getItem('language') ?? ''; } catch { return ''; }
}

export function storeLanguage(language) {
  try { localStorage.setItem('language', language); } catch { /* The choice still applies until the page is closed. */ }
}
