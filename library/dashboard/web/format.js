// Formatting of numbers, times and names.

export const number = value => Math.round(value).toLocaleString('en-US');

/** Formats a short duration, such as `0.41 ms`. */
export function short(time, units) {
  if (time >= 1000) return `${(time / 1000).toFixed(time < 10000 ? 1 : 0)} ${units.s}`;
  const digits = time < 1 ? 2 : time < 10 ? 1 : 0;
  return `${time.toFixed(digits)} ${units.ms}`;
}

/** Formats a duration approximately, such as `2 h 13 min`. */
export function long(time, units) {
  if (time < 10000) return short(time, units);
  const seconds = Math.round(time / 1000);
  const parts = [
    [Math.floor(seconds / 86400), units.d],
    [Math.floor(seconds / 3600) % 24, units.h],
    [Math.floor(seconds / 60) % 60, units.min],
    [seconds % 60, units.s],
  ];
  const first = parts.findIndex(([value]) => value > 0);
  const two = parts.slice(first, first + 2).filter(([value]) => value > 0);
  return two.map(([value, unit]) => `${value} ${unit}`).join(' ');
}

/** Formats the time of day. */
export const clock = time => new Date(time).toTimeString().slice(0, 8);

/**
 * Shortens names to `maxLength` characters, replacing their common prefix and suffix with `…`.
 */
export function shortNames(names, maxLength) {
  if (names.every(name => name.length <= maxLength)) return names;
  const head = commonPrefixLength(names);
  const tail = commonPrefixLength(names.map(reversed));
  return names.map(name => {
    const distinct = name.slice(head, name.length - tail);
    const end = tail ? '…' : '';
    const withoutSuffix = name.slice(0, name.length - tail) + end;
    if (withoutSuffix.length <= maxLength) return withoutSuffix;
    const shortened = distinct && distinct.length <= maxLength - 2 ? `${head ? '…' : ''}${distinct}${end}` : name;
    return shortened.length <= maxLength ? shortened : `${shortened.slice(0, maxLength / 2 - 1)}…${shortened.slice(1 - maxLength / 2)}`;
  });
}

const reversed = name => [...name].reverse().join('');

/** Returns the length of the common prefix of `names`, up to its last separator. */
function commonPrefixLength(names) {
  if (names.length < 2) return 0;
  let same = 0;
  while (names.every(name => same < name.length && name[same] === names[0][same])) same += 1;
  while (same > 0 && !/[-.:_/]/.test(names[0][same - 1])) same -= 1;
  return same;
}
