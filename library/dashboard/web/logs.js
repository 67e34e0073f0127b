// Draws the replicas' logs one above the other, so that missing entries are easy to see.

import { html } from './preact.js';
import { number } from './format.js';
import { useWords } from './words.js';

/** The stages of an entry. Each is drawn over the one before it. */
export const stages = ['written', 'synced', 'committed', 'applied'];

const SIZE_MIN = 40;

/** Returns the range of log indexes to display, which is the same for all replicas. */
export function visibleRange(frame) {
  const logs = frame.replicas.map(({ log }) => log);
  const to = Math.max(0, ...logs.map(({ written }) => written));
  // Widen the index range to include running replicas that are lagging. The log of a replica that
  // is down may end before the start of the range.
  const running = frame.replicas.filter(({ condition, role, is_inferred }) => condition === 'runs' && role !== 'none' && !is_inferred);
  const positions = running.map(({ log }) => Math.min(log.applied, log.synced));
  const lag = to - Math.min(to, ...positions);
  let size = SIZE_MIN;
  // Grow in round steps (40, 100, 250, 500, ...), so that the scale rarely changes.
  while (size < lag * 1.2) size *= size % 4 ? 2 : 2.5;
  return { from: to - size + 1, size, to };
}

/** The index axis above the logs. */
export function Axis({ range }) {
  const words = useWords();
  return html`
    <span>${words.entries(number(Math.max(1, range.from)), number(Math.max(1, range.to)))}</span>
    <span class="key" aria-hidden="true">${stages.map(stage => html`<i class=${stage} />${words.stages[stage].toLowerCase()} `)}</span>`;
}

export function Log({ log, range }) {
  const words = useWords();
  const { from, size } = range;
  const share = index => `${(Math.min(size, Math.max(0, index - from + 1)) / size) * 100}%`;
  const endsBeforeRange = log.written < from;
  return html`
    <div class="log">
      <span class="hidden">${words.logText(log, number)}</span>
      <div class="strip" aria-hidden="true">
        ${stages.map(stage => html`<i class=${stage} style="width:${share(Math.min(log[stage], Math.max(log.written, log.committed)))}" />`)}
        ${endsBeforeRange && html`<span>${log.written === 0 ? words.emptyLog : words.farBehind(number(from - log.written - 1))}</span>`}
      </div>
    </div>`;
}

/** The legend for the four stages. */
export function StageLegend({ health }) {
  const words = useWords();
  return html`
    <section class="stages">
      <h2>${words.stagesTitle}</h2>
      <dl>
        ${stages.map((stage, at) => html`
          <div class=${stage}>
            <dt>
              <span class="strip" aria-hidden="true">
                ${stages.slice(0, at + 1).map(each => html`<i class=${each} style="width:100%" />`)}
              </span>
              <span>${words.stages[stage]}</span>
            </dt>
            <dd>${words.stagesWhy[stage](health.all, health.needed)}</dd>
          </div>`)}
      </dl>
    </section>`;
}
