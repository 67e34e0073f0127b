// The health banner and the explanation of fault tolerance.

import { html } from './preact.js';
import { clock, long, number } from './format.js';
import { levels, problemsOf } from './health.js';
import { useTitle } from './shared.js';
import { useWords } from './words.js';

const marks = {
  good: 'M5 12.5 10 17.5 19 7',
  warn: 'M12 5v9M12 18v1',
  bad: 'M6 6 18 18M18 6 6 18',
  wait: 'M6 12h1M12 12h1M18 12h1',
};

const Mark = ({ level }) => html`<svg class="mark" viewBox="0 0 24 24" aria-hidden="true"><path d=${marks[level]} /></svg>`;

export function Verdict({ frame, lost, now }) {
  const words = useWords();
  const { health } = frame;
  const problems = problemsOf(frame);
  const level = lost ? 'bad' : levels[health.verdict];
  const sentence = lost ? words.lost(clock(lost)) : words[health.verdict](health);
  useTitle(sentence);
  return html`
    <div class="verdict ${level}">
      <${Mark} level=${level} />
      <div>
        <div role="status"><h1>${sentence}</h1></div>
        ${lost && html`<p>${words.lostFor(long(now - lost, words.units))}</p>`}
        ${!lost && health.unreported > 0 && html`<p>${words.unreportedWhy}</p>`}
        ${!lost && problems.length > 0 && html`
          <ul>${problems.map(problem => html`<li key="${problem.replica.id} ${problem.kind}">${problemText(problem, words)}</li>`)}</ul>`}
      </div>
    </div>`;
}

const problemText = ({ replica, kind, behind }, words) =>
  words.problem[kind](replica.name, kind === 'behind' ? number(behind) : replica.silent_since && clock(replica.silent_since));

/**
 * Shows whether a majority remains after each number of failures, and highlights the current row.
 */
export function Majority({ health }) {
  const words = useWords();
  const { all, up, needed, unreported, verdict } = health;
  if (!all || unreported) return null;
  const spare = all - needed;
  const rows = Array.from({ length: spare + 2 }, (_, down) => ({ down, left: all - down }));
  // The last row is also the current row if the number of failed replicas exceeds the number in
  // that row. No row applies if anything other than their number decides whether writes succeed.
  const current = ['healthy', 'faulty', 'degraded', 'noMajority'].includes(verdict) ? Math.min(all - up, spare + 1) : null;
  return html`
    <section class="majority ${all > 5 ? 'most' : all > 3 ? 'many' : ''}" aria-labelledby="majority">
      <h2 id="majority">${words.majorityTitle(all, spare)}</h2>
      <ul>
        ${rows.map(({ down, left }) => {
          const enough = left >= needed;
          const [dead, alive, writes] = words.majorityRow(down, left, enough);
          return html`
            <li key=${down} class=${enough ? 'enough' : 'few'} aria-current=${down === current ? 'true' : undefined}>
              <span class="pips" aria-hidden="true">
                ${Array.from({ length: all }, (_, at) => html`<i class=${at < left ? 'alive' : ''} />`)}
              </span>
              <span>${dead}</span><span class="left">${alive}</span><b>${writes}</b>
              <em>${down === current && words.majorityNow}</em>
            </li>`;
        })}
      </ul>
      <p>${words.majorityWhy(all, needed)}</p>
    </section>`;
}
