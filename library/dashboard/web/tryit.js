// A form to write, read and watch a key, with the equivalent etcdctl commands.

import { html, useEffect, useRef, useState } from './preact.js';
import { useWords } from './words.js';

/** The number of responses to display. */
const ANSWERS = 6;

export function TryIt({ endpoints, send }) {
  const words = useWords();
  const [key, setKey] = useState('greeting');
  const [value, setValue] = useState('hello');
  const [answers, setAnswers] = useState([]);
  const tell = text => setAnswers(old => [text, ...old].slice(0, ANSWERS));
  const [watched, watch] = useWatch(tell, words);
  const put = async () => tell((await send({ action: 'put', key, value })).text);
  const get = async () => {
    const answer = await send({ action: 'get', key });
    tell(answer.failed ? answer.text : words.got(key, answer.value, answer.revision));
  };
  const etcdctl = `etcdctl --endpoints=${endpoints.join(',')}`;
  const ways = [
    ['put', words.put, put, `${etcdctl} put ${quoted(key)} ${quoted(value)}`],
    ['get', words.get, get, `${etcdctl} get ${quoted(key)}`],
    ['watch', watched === null ? words.watch : words.stop, () => watch(watched === null ? key : null), `${etcdctl} watch ${quoted(key)}`],
  ];
  return html`
    <section class="tryit" aria-labelledby="tryit">
      <h2 id="tryit">${words.tryIt}</h2>
      <p>${words.tryWhy}</p>
      <div class="fields">
        <label>${words.key}<input value=${key} spellcheck="false" onInput=${event => setKey(event.target.value)} /></label>
        <label>${words.value}<input value=${value} spellcheck="false" onInput=${event => setValue(event.target.value)} /></label>
      </div>
      <ul class="ways">
        ${ways.map(([id, name, run, command]) => html`
          <li key=${id}><button type="button" onClick=${run}>${name}</button><code>${command}</code><${Copy} text=${command} what=${words[id]} /></li>`)}
      </ul>
      <ol class="answers" role="log" aria-label=${words.answers}>${answers.map(text => html`<li>${text}</li>`)}</ol>
    </section>`;
}

/** Watches one key at a time. Returns the key and its setter. */
function useWatch(tell, words) {
  const [key, setKey] = useState(null);
  const now = useRef();
  now.current = { tell, words };
  useEffect(() => {
    if (key === null) return undefined;
    now.current.tell(now.current.words.watching(key));
    const source = new EventSource(`watch?key=${encodeURIComponent(key)}`);
    source.onmessage = ({ data }) => {
      const { value, revision } = JSON.parse(data);
      now.current.tell(now.current.words.got(key, value, revision));
    };
    return () => source.close();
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

/** Copies text to the clipboard. The Clipboard API requires localhost or HTTPS, so this falls back to `execCommand`. */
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
