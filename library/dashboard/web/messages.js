// Draws in-flight messages as dots that move from sender to recipient.

import { html } from './preact.js';
import { useWords } from './words.js';

const REPLY = ' reply';
/** The flight time in milliseconds for drawing a lost message, if no other message provides one. */
const FLIGHT = 20;

const looks = {
  RequestVote: 'vote', PreVote: 'ask', AppendEntries: 'append', Heartbeat: 'beat', InstallSnapshot: 'install', ReadIndex: 'read', TimeoutNow: 'timeout',
};

/** Returns the style name for a message's color and shape. */
const look = kind => looks[kind.replace(REPLY, '')] ?? 'else';
const isReply = kind => kind.endsWith(REPLY);

export function Dots({ messages, time, still, places }) {
  const flights = messages.filter(({ arrives }) => arrives != null).map(({ sent, arrives }) => arrives - sent);
  const flight = flights.length ? Math.max(...flights) : FLIGHT;
  return messages.map(message => {
    const [from, to] = [places.places.get(message.from), places.places.get(message.to)];
    if (!from || !to) return null;
    const lost = message.arrives == null;
    const whole = lost ? flight : message.arrives - message.sent;
    const way = still ? 0.5 : Math.min(1, Math.max(0, (time - message.sent) / (whole || 1)));
    return html`<${Dot} key=${keyOf(message)} ...${{ message, from, to, lost, way, places }} />`;
  });
}

const keyOf = ({ from, to, kind, sent }) => `${from} ${to} ${kind} ${sent}`;

function Dot({ message, from, to, lost, way, places }) {
  const words = useWords();
  const length = Math.hypot(to.x - from.x, to.y - from.y) || 1;
  const [along, aside] = [(to.x - from.x) / length, (to.y - from.y) / length];
  // A lost message stops halfway along the link. Messages in opposite directions are drawn on
  // opposite sides of the link.
  const gone = places.radius + 6 + (length - 2 * places.radius - 12) * (lost ? way / 2 : way);
  const [x, y] = [from.x + along * gone - aside * 7, from.y + aside * gone + along * 7];
  const fade = lost ? Math.max(0.25, 1 - way) : 1;
  const name = words.message(message.kind.replace(REPLY, ` (${words.reply})`), from.name, to.name);
  return html`
    <g class="message ${look(message.kind)} ${isReply(message.kind) ? 'reply' : ''}" transform="translate(${x} ${y})" opacity=${fade}>
      <title>${name}${lost ? ` (${words.lostMessage})` : ''}</title>
      <circle class="hit" r="12" />
      <${Shape} kind=${message.kind} />
      ${lost && html`<path class="cross" d="M-8-8 8 8M8-8-8 8" />`}
    </g>`;
}

const paths = {
  vote: 'M0-7 7 0 0 7-7 0z',
  ask: 'M-6-5H6L0 7z',
  append: 'M0-5.5a5.5 5.5 0 1 0 .01 0z',
  beat: 'M0-3a3 3 0 1 0 .01 0z',
  install: 'M-5.5-5.5h11v11h-11z',
  read: 'M-2-6H2V-2H6V2H2V6H-2V2H-6V-2H-2z',
  timeout: 'M-6 5 0-7 6 5z',
  else: 'M-6-3H6V3H-6z',
};
const Shape = ({ kind }) => html`<path class="shape" d=${paths[look(kind)]} />`;

/** Returns the messages in flight at `time`, which lies between `frame` and `next`. */
export function messagesAt(frame, next, time) {
  const now = (frame.messages ?? []).filter(({ arrives }) => arrives == null || arrives >= time);
  const known = new Set(now.map(keyOf));
  const fresh = (next?.messages ?? []).filter(message => message.sent <= time && message.sent > frame.time && !known.has(keyOf(message)));
  return [...now, ...fresh];
}

/** The legend for the message shapes. */
export function MessageLegend({ kinds }) {
  const words = useWords();
  if (!kinds.length) return null;
  return html`
    <ul class="legend" aria-label=${words.onTheirWay}>
      ${kinds.map(kind => html`
        <li key=${kind}>
          <svg class="message ${look(kind)} ${isReply(kind) ? 'reply' : ''}" viewBox="-9 -9 18 18" aria-hidden="true"><${Shape} kind=${kind} /></svg>
          ${kind.replace(REPLY, ` (${words.reply})`)}
        </li>`)}
    </ul>`;
}

/** Returns all message types in a recording. */
export const kindsIn = frames => [...new Set(frames.flatMap(({ messages = [] }) => messages.map(({ kind }) => kind)))].sort();
