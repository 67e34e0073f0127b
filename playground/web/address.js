// The fragment of the page's URL, such as `#sandbox&steps=timeout+1,deliver+all`. It consists of the
// name of an exercise, followed by flags and by lists of commands.

const encode = command => encodeURIComponent(command).replaceAll('%20', '+');
// Unlike `decodeURIComponent`, this accepts a stray percent sign.
const decode = text => new URLSearchParams(`=${text}`).get('');

/** Returns the exercise's name, and a map from each flag or list to its commands. */
export function parseFragment(fragment) {
  const [name, ...parts] = fragment.replace(/^#/, '').split('&');
  const lists = parts.map(part => {
    const [, key, value] = part.match(/^([^=]*)=?(.*)$/s);
    // A comma within a command is encoded, so split before decoding.
    return [key, value.split(/,|%0A/i).map(decode).filter(Boolean)];
  });
  return { name, parts: new Map(lists) };
}

/** Returns a fragment with the flags that are set, and the lists that are not empty. */
export function formatFragment(name, flags, lists) {
  const set = Object.keys(flags).filter(flag => flags[flag]);
  const filled = Object.entries(lists).filter(([, commands]) => commands.length);
  return `#${[name, ...set, ...filled.map(([key, commands]) => `${key}=${commands.map(encode)}`)].join('&')}`;
}
