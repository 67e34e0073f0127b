// The form for typed commands, and a list of the most useful ones.

import { html, useRef } from './dashboard/preact.js';
import { useActions } from './actions.js';

const commands = {
  'timeout 2': 'Fires the election timer of replica 2.',
  'heartbeat 1': 'Sends the heartbeats of leader 1.',
  'propose 1 "x=1"': 'Sends a write with any text to replica 1.',
  'read 1 r1': 'Sends it a read, which the transcript calls r1.',
  'deliver 1->2': 'Delivers the messages on a link.',
  'deliver all until idle': 'Delivers all messages, and the replies to them.',
  'drop 1->2': 'Drops the messages on a link.',
  'reverse 1->2': 'Reverses their order.',
  'cut 1->2': 'Cuts a link in one direction. Use 1-2 for both, or 1 for all links of a replica.',
  heal: 'Restores all links.',
  'crash 1': 'Crashes a replica, until you restart it.',
  'hang 1': 'Stalls a disk, until you unhang it.',
  'transfer 1 to 2': 'Transfers leadership.',
  'compact 1 1': 'Replaces the log of replica 1 with a snapshot, up to index 1.',
  'run 2s': 'Lets time pass, and delivers all messages.',
};

export function CommandForm() {
  const { session, change } = useActions();
  const list = useRef();
  const submit = event => {
    event.preventDefault();
    // Phones replace straight quotes as they are typed.
    const command = event.target.command.value.trim().replace(/[“”„]/g, '"');
    if (!command) return;
    change(() => session.perform(command));
    if (session.failure) list.current.open = true;
    else event.target.reset();
  };
  return html`
    <section class="panel scenario" aria-labelledby="commands">
      <h2 id="commands">Type a command</h2>
      <form onSubmit=${submit}>
        <label>Any scenario command <input name="command" placeholder="transfer 1 to 2" autocomplete="off" autocapitalize="off" spellcheck="false" /></label>
        <button>Run</button>
      </form>
      <details ref=${list}>
        <summary>Commands</summary>
        <dl class="meanings commands">
          ${Object.entries(commands).map(([command, meaning]) => html`<dt><code>${command}</code></dt><dd>${meaning}</dd>`)}
        </dl>
        <p class="note">In the repository, <code>testing/scenario/src/command.rs</code> lists all commands and their options.</p>
      </details>
    </section>`;
}
