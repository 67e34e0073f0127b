// The steps and their effects, in the language of the core's tests.

import { html } from './dashboard/preact.js';
import { useActions } from './actions.js';

export function Transcript() {
  const { session: { exercise, steps, cluster } } = useActions();
  const effects = cluster.transcripts.slice(exercise.setup.length);
  const items = steps.map((step, index) => html`
    <li key=${index}>
      <code><b>${index + 1}. ${step}</b></code>
      ${effects[index].map(line => html`<code class=${line.startsWith('VIOLATION') ? 'violation' : ''}>${line}</code>`)}
      ${effects[index].length === 0 && /^(read|timeout) /.test(step) && html`<code>(no effect yet)</code>`}
    </li>`);
  return html`
    <section class="panel transcript">
      <h2 id="transcript">Transcript, newest step first</h2>
      ${steps.length ? html`<ol tabindex="0" aria-labelledby="transcript">${items.reverse()}</ol>` : html`<p class="note">No steps yet.</p>`}
    </section>`;
}

export function Scenario() {
  const { session } = useActions();
  const download = event => { event.currentTarget.href = `data:text/plain;charset=utf-8,${encodeURIComponent(session.toTest())}`; };
  return html`
    <section class="panel scenario" aria-labelledby="scenario">
      <h2 id="scenario">Share or save</h2>
      <p>
        The address of this page contains your steps, so you can share it. You can also
        ${' '}<a href="#" download="${session.exercise.name.replaceAll('-', '_')}.txt" onClick=${download}>save the steps as a test</a>
        ${' '}in <code>library/core/tests/scenarios</code>. The test expects the transcript with all rules on.
      </p>
    </section>`;
}
