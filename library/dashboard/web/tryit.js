// A form to write, read and watch a key, with the equivalent shell commands.

import { html, useEffect, useRef, useState } from './preact.js';
import { useWords } from './words.js';

/** The number of responses to display. */
const RESPONSES_MAX = 6;
/** The interval at which a watched key is read. */
const WATCH_INTERVAL = 300;

export function TryIt({ url, send }) {
  const words = useWords();
  const [key, setKey] = useState('greeting');
  const [value, setValue] = useState('hello');
  const [responses, setResponses] = useState([]);
  const show = text => setResponses(old => [text, ...old].slice(0, RESPONSES_MAX));
  const [watched, watch] = useWatch(send, show, words);
  const put = async event => {
    event.preventDefault();
    show((await send({ action: 'put', key, value })).text);
  };
  const get = async () => {
    const response = await send({ action: 'get', key });
    show(response.failed ? response.text : words.got(key, response.value));
  };
  const curl = `curl ${quoted(`${url}/keys/${encodeURIComponent(key)}`)}`;
  const ways = [
    ['put', words.put, null, `${curl} --data-raw ${quoted(value)}`],
    ['get', words.get, get, curl],
    ['watch', watched === null ? words.watch : words.stop, () => watch(watched === null ? key : null), `watch ${curl} -s`],
  ];
  return html`
    <form class="tryit" aria-labelledby="tryit" onSubmit=${put}>
      <h2 id="tryit">${words.tryIt}</h2>
      <p>${words.tryWhy}</p>
      <div class="fields">
        <label>${words.key}<input value=${key} spellcheck="false" onInput=${event => setKey(event.target.value)} /></label>
        <label>${words.value}<input value=${value} spellcheck="false" onInput=${event => setValue(event.target.value)} /></label>
      </div>
      <ul class="ways">
        ${ways.map(([id, name, run, command]) => html`
          <li key=${id}><button type=${run ? 'button' : 'submit'} onClick=${run}>${name}</button><code>${command}</code><${Copy} text=${command} what=${words[id]} /></li>`)}
      </ul>
      <ol class="answers" role="log" aria-label=${words.answers}>${responses.map(text => html`<li>${text}</li>`)}</ol>
    </form>`;
}

/** Watches one key at a time. Returns the key and its setter. */
function useWatch(send, show, words) {
  const [key, setKey] = useState(null);
  const latest = useRef();
  latest.current = { show, words };
  useEffect(() => {
    if (key === null) return undefined;
    latest.current.show(latest.current.words.watching(key));
    let watching = true;
    let last = undefined;
    const read = async () => {
      const { failed, value } = await send({ action: 'get', key });
      if (!watching) return;
      if (!failed && value !== last) {
        last = value;
        latest.current.show(latest.current.words.got(key, value));
      }
      setTimeout(read, WATCH_INTERVAL);
    };
    read();
    return () => { watching = false; };
  }, [key]);
  return [key, setKey];
}

function Copy({ text, what }) {
  const words = useWords();
  const [done, setDone] = useState(false);
  useEffect(() => setDone(false), [text]);
  return html`
    <button type="button" class="copy" aria-label=${done ? words.copied : words.copyOf(what)}
      onClick=${async () => setDone(await copy(text))}>${done ? words.copied : words.copy}</button>`;
}

/**
 * Copies text to the clipboard. The Clipboard API requires localhost or HTTPS, so this falls back
 * to `execCommand`.
 */
async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    const area = Object.assign(document.createElement('textarea'), { value: text });
    const focused = document.activeElement;
    document.body.append(area);
    area.select();
    const done = document.execCommand('copy');
    area.remove();
    focused?.focus();
    return done;
  }
}

/** Quotes an argument for a shell if necessary. */
const quoted = text => (/^[\w./:@%+,=-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);
