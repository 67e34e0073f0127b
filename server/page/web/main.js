// The start of the page: it asks the server what to show, keeps the state, and draws it again when something changes.

import { html, render } from './preact.js';
import { History } from './history.js';
import { follow } from './live.js';
import { kindsIn } from './messages.js';
import { Page } from './page.js';
import { Player } from './player.js';
import { firstLanguage, languages, remember } from './words.js';

const state = {
  language: firstLanguage(),
  /** The server's word on itself. */
  about: null,
  live: null,
  /** Since when the server is silent. */
  lost: null,
  /** The event whose moment is shown, or none: now. */
  selected: null,
  recording: null,
  /** The server's last answer to an action. */
  answer: null,
  failed: null,
};

let waiting = false;

/** Draws once for all changes before the next picture of the screen. */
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
  /** Shows a recording, or without a name what the page is for. */
  show(file) {
    history.replaceState(null, '', file ? `#${file}` : location.pathname + location.search);
    showChosen();
  },
  /** Asks the server to do something. The answer's text is in the reader's language. */
  async send(request) {
    try {
      const response = await fetch('do', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(request) });
      const answer = await response.json();
      return { ...answer, text: answer.text[state.language], failed: !response.ok };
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

/** The address may name a recording, so that a link can lead to it. */
async function showChosen() {
  state.recording?.player.pause();
  const file = decodeURIComponent(location.hash.slice(1));
  const path = file ? `recordings/${file}` : state.about.mode === 'play' ? 'recording' : null;
  if (!path) return set({ recording: null, failed: null });
  try {
    const { frames, ...rest } = await load(path);
    const past = new History();
    frames.forEach(frame => past.add(frame));
    return set({ recording: { ...rest, file, history: past, player: new Player(past.frames, changed), kinds: kindsIn(frames) }, failed: null });
  } catch {
    return set({ failed: 'broken' });
  }
}

function watchGroup() {
  set({ live: new History() });
  // After a break, the past comes again. Its moments are known by their times.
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
  if (state.about.mode !== 'play') watchGroup();
  addEventListener('hashchange', showChosen);
  showChosen();
}

setLanguage(state.language);
start();
