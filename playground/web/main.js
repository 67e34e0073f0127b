// The entry point: loads the core, keeps the session and the URL in sync, and lays out the page.

import { html, render } from './dashboard/preact.js';
import { Actions } from './actions.js';
import { CommandForm } from './commands.js';
import { Core } from './core.js';
import { Diagram } from './diagram.js';
import { categories, exercises } from './exercises/index.js';
import { Guide } from './guide.js';
import { Links, Messages } from './network.js';
import { Replicas } from './replicas.js';
import { Session } from './session.js';
import { Scenario, Transcript } from './transcript.js';

const root = document.getElementById('page');

/** Opens the exercise in the URL. Its name alone resumes the learner's last attempt in this tab. */
function open(core) {
  const fragment = location.hash || `#${exercises[0].name}`;
  show(new Session(core, recall(fragment) ?? fragment));
  scrollTo(0, 0);
}

function show(session) {
  const change = update => {
    update(session);
    show(session);
  };
  document.title = `${session.exercise.title} – Little Raft playground`;
  render(html`<${Actions.Provider} value=${{ session, change }}><${Page} session=${session} /><//>`, root);
  remember(session);
}

function remember({ exercise, fragment }) {
  // Browsers limit the rate of this call, and then throw. The next change corrects the URL.
  try { history.replaceState(null, '', fragment); } catch { /* See above. */ }
  try { sessionStorage.setItem(`#${exercise.name}`, fragment); } catch { /* Without storage, the Back button still works. */ }
}

function recall(fragment) {
  try { return sessionStorage.getItem(fragment); } catch { return null; }
}

function Page({ session: { exercise, cluster } }) {
  return html`
    <header class="top">
      <span class="brand"><img src="dashboard/icon.svg" alt="" width="22" height="22" />Little Raft playground</span>
      <span class="mode">The production Raft core, running in your browser</span>
      <select aria-label="Exercise" onChange=${event => { location.hash = event.target.value; }}>
        ${Object.entries(categories).map(([label, exercises]) => html`
          <optgroup label=${label}>
            ${exercises.map(({ name, title }) => html`<option value=${name} selected=${name === exercise.name}>${title}</option>`)}
          </optgroup>`)}
      </select>
    </header>
    <main key=${exercise.name}>
      <${Guide} />
      <div class="column">
        <section class="panel network"><${Diagram} /><${Messages} messages=${cluster.messages} /><${Links} cluster=${cluster} /></section>
      </div>
      <div class="column">
        <${Replicas} cluster=${cluster} />
        <${Transcript} />
        <${CommandForm} />
        <${Scenario} />
        <section class="panel further" aria-labelledby="further">
          <h2 id="further">Go further</h2>
          <p>
            In the repository, the tour (<code>docs/tutorials/tour/index.md</code>) explains each rule with its code, and in the
            labs (<code>labs/README.md</code>) you find and fix such bugs yourself.
          </p>
        </section>
      </div>
    </main>`;
}

try {
  const response = await fetch('core.wasm');
  if (!response.ok) throw new Error(`core.wasm: status ${response.status}`);
  const core = new Core(await WebAssembly.compile(await response.arrayBuffer()));
  addEventListener('hashchange', () => {
    open(core);
    // The link to this exercise has disappeared, together with the focus.
    if (document.activeElement === document.body) root.querySelector('h1').focus({ preventScroll: true });
  });
  open(core);
} catch (error) {
  render(html`<main><p class="failed" role="alert">The playground cannot start: ${error.message}</p></main>`, root);
}
