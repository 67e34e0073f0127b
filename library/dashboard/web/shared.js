// Shared hooks and components.

import { html, useEffect, useLayoutEffect, useState } from './preact.js';
import { useWords } from './words.js';

/** Tracks the width of an element. */
export function useWidth(element) {
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const measure = () => setWidth(Math.floor(element.current?.clientWidth ?? 0));
    const observer = new ResizeObserver(measure);
    observer.observe(element.current);
    measure();
    return () => observer.disconnect();
  }, []);
  return width;
}

/** Sets the document title to the first clause of `sentence`, because tabs are narrow. */
export function useTitle(sentence) {
  const words = useWords();
  const title = `${sentence.split(/[:,.] |[：，。]/)[0]} – ${words.title}`;
  useEffect(() => { document.title = title; }, [title]);
}

/**
 * A button that uses `aria-disabled`, so that it keeps the focus if clicking it disables it.
 */
export function Button({ isDisabled = false, onClick, children, ...rest }) {
  const click = event => (isDisabled ? event.preventDefault() : onClick?.(event));
  return html`<button type="button" aria-disabled=${isDisabled ? 'true' : undefined} onClick=${click} ...${rest}>${children}</button>`;
}

/** Renders an event as a sentence with the replica as its subject. */
export function EventText({ event, names }) {
  const words = useWords();
  const name = event.replica && (names.get(event.replica) ?? event.replica);
  const text = withNames(event.text[words.language] || event.text.en, names, words);
  const sentence = /[.。!?！？]$/.test(text) ? text : text + words.fullStop;
  return name ? [html`<b>${words.subject(name)}</b>`, ' ', sentence] : sentence;
}

/** Replaces the replica IDs in a text with names. */
function withNames(text, names, words) {
  const known = [...names].filter(([id, name]) => id !== name && text.includes(id)).map(([id]) => escaped(id));
  if (!known.length) return text;
  const short = known.filter(isShort);
  const long = known.filter(id => !isShort(id));
  let result = text;
  if (long.length) {
    const ids = new RegExp(`([Rr]eplica |副本 ?)?(?<![\\w-])(${long.join('|')})(?![\\w-])`, 'g');
    result = result.replace(ids, (_, word, id) => (word ? word + names.get(id) : words.replica(names.get(id))));
  }
  // A short ID is indistinguishable from other numbers, so replace it with the replica's name only
  // when it follows the word "replica".
  if (short.length) result = result.replace(new RegExp(`(?<=[Rr]eplica |副本 ?)(${short.join('|')})(?![\\w-])`, 'g'), id => names.get(id));
  return result;
}

const isShort = id => id.length < 5;
const escaped = id => id.replace(/[.*+?^${}()|[\]\\]/g, '\\$&');

const shapes = {
  election: 'M6 1 11 6 6 11 1 6z',
  members: 'M6 1a5 5 0 1 0 .01 0z',
  data: 'M2 2h8v8H2z',
  trouble: 'M6 1 11.5 11H.5z',
  remark: 'M1 5h10v2H1z',
};

/** The icon for an event type, identifiable by shape as well as color. */
export const KindMark = ({ kind }) => html`
  <svg class="kind ${kind}" viewBox="0 0 12 12" aria-hidden="true"><path d=${shapes[kind]} /></svg>`;
