// The entry point: loads the configuration, holds the state and re-renders when it changes.

import { html, render } from './preact.js';
import { History } from './history.js';
import { follow } from './live.js';
import { Page } from './page.js';
import { initialLanguage, languages, storeLanguage } from './words.js';

const state = {
  language: initialLanguage(),
  /** The configuration loaded from the server. */
  about: null,
  live: null,
  /** The time of the last frame, if the connection is lost. */
  lost: null,
  /** The selected event, or `null` for the live view. */
  selected: null,
  /** The response to the last action. */
  response: null,
  failed: null,
};

let isRenderScheduled = false;

/** Schedules a render, batching all changes until the next animation frame. */
function scheduleRender() {
  if (isRenderScheduled) return;
  isRenderScheduled = true;
  requestAnimationFrame(() => {
    isRenderScheduled = false;
    render(html`<${Page} state=${state} actions=${actions} />`, document.getElementById('page'));
  });
}

const set = changes => {
  Object.assign(state, changes);
  scheduleRender();
};

const actions = {
  choose: selected => set({ selected }),
  switchLanguage() {
    setLanguage(state.language === 'en' ? 'zh' : 'en');
    storeLanguage(state.language);
  },
  /**
   * Sends an action to the server, and returns the response with its text in the user's language.
   */
  async send(request) {
    try {
      const response = await fetch('do', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(request) });
      const body = await response.json();
      return { ...body, text: body.text?.[state.language], failed: !response.ok };
    } catch {
      return { text: languages[state.language].failed, failed: true };
    }
  },
  async act(request) {
    set({ response: await actions.send(request) });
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

function watchCluster() {
  set({ live: new History() });
  // After a reconnect the server resends its history, so skip frames that were already received.
  const addFrame = frame => {
    if (frame.time <= state.live.last?.time) return;
    state.live.add(frame);
    scheduleRender();
  };
  follow(addFrame, lost => (lost || state.lost) && set({ lost }));
}

async function start() {
  try {
    set({ about: await load('about'), failed: null });
  } catch {
    set({ failed: 'unreachable' });
    setTimeout(start, 1000);
    return;
  }
  watchCluster();
}

setLanguage(state.language);
start();
