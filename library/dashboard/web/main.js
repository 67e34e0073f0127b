// The entry point: loads the configuration, holds the state and re-renders when it changes.

import { html, render } from './preact.js';
import { History } from './history.js';
import { follow } from './live.js';
import { kindsIn } from './messages.js';
import { Page } from './page.js';
import { Player } from './player.js';
import { firstLanguage, languages, remember } from './words.js';

const state = {
  language: firstLanguage(),
  /** The configuration loaded from the server. */
  about: null,
  live: null,
  /** The time of the last frame, if the connection is lost. */
  lost: null,
  /** The selected event, or `null` for the live view. */
  selected: null,
  recording: null,
  /** The response to the last action. */
  answer: null,
  failed: null,
};

let waiting = false;

/** Schedules a render, batching all changes until the next animation frame. */
function changed() {
  if (waiting) return;
  waiting = true;
  requestAnimationFrame(() => {
    waiting = false;
    render(html`<${Page} state=${state} actions=${actions} />`, document.getElementById('page'));
  });
}

const set = news => {
  Object.assign(state, news);
  changed();
};

const actions = {
  choose: selected => set({ selected }),
  switchLanguage() {
    setLanguage(state.language === 'en' ? 'zh' : 'en');
    remember(state.language);
  },
  /** Shows the recording `file`, or the live cluster if it is empty. */
  show(file) {
    history.replaceState(null, '', file ? `#${file}` : location.pathname + location.search);
    showChosen();
  },
  /** Sends an action to the server, and returns the response with its text in the user's language. */
  async send(request) {
    try {
      const response = await fetch('do', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(request) });
      const answer = await response.json();
      return { ...answer, text: answer.text?.[state.language], failed: !response.ok };
    } catch {
      return { text: languages[state.language].failed, failed: true };
    }
  },
  async act(request) {
    set({ answer: await actions.send(request) });
  },
};

function setLanguage(language) {
  document.documentElement.lang = language === 'zh' ? 'zh-CN' : 'en';
  set({ language });
}

async function load(path) {
  const response = await fetch(path);
  if (!response.ok) throw new Error(`${path}: ${response.status}`);
  return response.json();
}

/** Shows the recording named in the URL fragment, which allows links to recordings. */
async function showChosen() {
  state.recording?.player.pause();
  const file = decodeURIComponent(location.hash.slice(1));
  if (!file) return set({ recording: null, failed: null });
  try {
    const { frames, ...rest } = await load(`recordings/${file}`);
    const past = new History();
    frames.forEach(frame => past.add(frame));
    return set({ recording: { ...rest, file, history: past, player: new Player(past.frames, changed), kinds: kindsIn(frames) }, failed: null });
  } catch {
    return set({ failed: 'broken' });
  }
}

function watchGroup() {
  set({ live: new History() });
  // After a reconnect the server resends its history, so skip frames that were already received.
  const tell = frame => {
    if (frame.time <= state.live.last?.time) return;
    state.live.add(frame);
    changed();
  };
  follow(tell, lost => (lost || state.lost) && set({ lost }));
}

async function start() {
  try {
    set({ about: await load('about'), failed: null });
  } catch {
    set({ failed: 'unreachable' });
    setTimeout(start, 1000);
    return;
  }
  watchGroup();
  addEventListener('hashchange', showChosen);
  showChosen();
}

setLanguage(state.language);
start();
