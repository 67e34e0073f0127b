// Draws the replicas as the dashboard does, with the links and the pending messages between them.

import { html, useMemo, useRef } from './dashboard/preact.js';
import { Node, layoutIn } from './dashboard/ring.js';
import { useWidth } from './dashboard/shared.js';
import { useActions } from './actions.js';
import { Shape, isCut, pairsOf } from './network.js';

export function Diagram() {
  const { session } = useActions();
  const { cluster } = session;
  const box = useRef();
  const width = useWidth(box);
  const layout = width > 0 && layoutIn(width, cluster.replicas.map(({ id }) => ({ id, name: `Replica ${id}` })), 300);
  const dots = useDots(cluster.messages, session.steps);
  return html`
    <figure class="ring" ref=${box}>
      ${layout && html`
        <svg width=${width} height=${layout.height} role="img" aria-label="Diagram of the replicas and the messages, which are also listed on this page">
          ${pairsOf(cluster).map(pair => html`<${Link} ends=${pair.map(id => layout.places.get(id))} isBroken=${isCut(cluster, pair)} />`)}
          ${cluster.replicas.map(replica => html`<${Node} key=${replica.id} replica=${replica} layout=${layout} />`)}
          ${dots.map(dot => html`<${Dot} key=${dot.key} dot=${dot} layout=${layout} />`)}
        </svg>`}
    </figure>`;
}

function Link({ ends: [from, to], isBroken }) {
  return html`
    <g class="link ${isBroken ? 'broken' : ''}">
      <line x1=${from.x} y1=${from.y} x2=${to.x} y2=${to.y} />
      ${isBroken && html`<path class="cross" transform="translate(${(from.x + to.x) / 2} ${(from.y + to.y) / 2})" d="M-6-6 6 6M6-6-6 6" />`}
    </g>`;
}

/** Returns the pending messages, and those that the last step has delivered, which move on to their recipients. */
function useDots(messages, steps) {
  const before = useRef({ dots: [], count: 0, nextKey: 0 });
  return useMemo(() => {
    const state = before.current;
    const gone = [...state.dots];
    const dots = messages.map(message => {
      const index = gone.findIndex(({ from, to, text }) => from === message.from && to === message.to && text === message.text);
      return { ...message, key: index < 0 ? state.nextKey++ : gone.splice(index, 1)[0].key };
    });
    const hasDelivered = steps.length === state.count + 1 && steps.at(-1).startsWith('deliver');
    Object.assign(state, { dots, count: steps.length });
    const arrived = hasDelivered ? gone.map(dot => ({ ...dot, hasArrived: true })) : [];
    // Reordering an element in the document would cancel its transition.
    return [...dots, ...arrived].sort((a, b) => a.key - b.key);
  }, [messages]);
}

/** A message waits on its link, and the oldest one is closest to the recipient. Opposite directions use opposite sides. */
function Dot({ dot, layout: { places, radius } }) {
  const from = places.get(dot.from);
  const to = places.get(dot.to);
  if (!from || !to) return null;
  const length = Math.hypot(to.x - from.x, to.y - from.y);
  const dx = (to.x - from.x) / length;
  const dy = (to.y - from.y) / length;
  const point = distance => `translate(${from.x + dx * distance - dy * 9}px, ${from.y + dy * distance + dx * 9}px)`;
  const waiting = Math.max(radius + 8, length * 0.6 - 15 * (dot.number - 1));
  return html`
    <g class="dot ${dot.hasArrived ? 'arrived' : ''}" style="--sender:${point(radius)};transform:${point(dot.hasArrived ? length - radius : waiting)}">
      <title>${dot.text}</title>
      <${Shape} text=${dot.text} />
    </g>`;
}
