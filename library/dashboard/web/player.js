// Tracks the position and speed of playback.

import { lastBefore } from './history.js';

/** The on-screen flight time of a message at normal speed, in milliseconds. */
const FLIGHT = 900;
/** The reading time for a new event: a base duration plus a duration per character. */
const READING = 600;
const LETTER = 30;
/** Idle periods that would play for longer than this are skipped. */
const SILENCE_MAX = 1000;
const SKIP = 300;
const NOTICE = 1500;

export const speeds = { slow: 1 / 3, normal: 1, fast: 4 };

export class Player {
  playing = false;
  speed = 'normal';
  /** The idle period that was just skipped. */
  skipped = null;

  constructor(frames, changed) {
    this.frames = frames;
    this.changed = changed;
    this.parts = partsOf(frames);
    this.time = frames[0].time;
  }

  get at() {
    return lastBefore(this.frames, this.time);
  }

  go(at) {
    this.skipped = null;
    this.time = this.frames[Math.min(this.frames.length - 1, Math.max(0, at))].time;
    this.changed();
  }

  step(by) {
    this.playing = false;
    // If the playback position is between two frames, stepping back returns to the start of the
    // current frame.
    const between = this.time > this.frames[this.at].time;
    this.go(this.at + (by < 0 && between ? by + 1 : by));
  }

  toggle() {
    this.playing = !this.playing;
    if (this.playing) {
      if (this.time >= this.frames.at(-1).time) this.time = this.frames[0].time;
      this.#run();
    }
    this.changed();
  }

  pause() {
    this.playing = false;
  }

  #run() {
    let last = performance.now();
    const tick = now => {
      if (!this.playing) return;
      this.#pass((now - last) * speeds[this.speed], now);
      last = now;
      this.changed();
      requestAnimationFrame(tick);
    };
    requestAnimationFrame(tick);
  }

  /** Advances playback by `screen` milliseconds of real time. */
  #pass(screen, now) {
    let left = Math.min(screen, SKIP);
    while (left > 0) {
      const part = this.parts.find(({ to }) => to > this.time);
      if (!part) {
        this.playing = false;
        return;
      }
      if (part.skips) this.skipped = { time: part.to - part.from, until: now + NOTICE };
      const pace = (part.to - part.from) / part.screen;
      const whole = (part.to - this.time) / pace;
      this.time = whole <= left ? part.to : this.time + left * pace;
      left -= whole;
    }
    if (this.skipped?.until < now) this.skipped = null;
  }
}

/** Splits a recording into segments, each with its own playback rate: `{ from, to, screen, skips }`. */
function partsOf(frames) {
  const pace = paceOf(frames);
  const parts = [];
  frames.slice(0, -1).forEach((frame, at) => {
    const end = frames[at + 1].time;
    const arrivals = (frame.messages ?? []).map(({ arrives }) => arrives ?? frame.time);
    const busy = Math.min(end, Math.max(frame.time, ...arrivals));
    const news = readingTime(frame);
    if (busy > frame.time) parts.push({ from: frame.time, to: busy, news });
    if (end === busy) return;
    const before = parts.at(-1);
    if (before?.quiet && !news) before.to = end;
    else parts.push({ from: busy, to: end, quiet: true, news: busy === frame.time ? news : 0 });
  });
  return parts.map(part => {
    const screen = Math.max((part.to - part.from) * pace, part.news);
    const skips = part.quiet && screen > SILENCE_MAX;
    return { ...part, screen: skips ? Math.max(SKIP, part.news) : screen, skips };
  });
}

/** Returns how long to display a frame so that its events can be read. */
function readingTime(frame) {
  const letters = toldBy(frame).reduce((sum, { text }) => sum + text.en.length, 0);
  return letters && READING + letters * LETTER;
}

/** Returns the events to headline: cluster-wide ones if there are any, and otherwise all. */
export function toldBy({ events = [] }) {
  const remarks = events.filter(({ replica }) => !replica);
  return remarks.length ? remarks : events;
}

/** Returns the slowdown factor that makes messages visible. */
function paceOf(frames) {
  const flights = frames.flatMap(({ messages = [] }) => messages).filter(({ arrives }) => arrives != null)
    .map(({ sent, arrives }) => arrives - sent).sort((a, b) => a - b);
  const usual = flights[flights.length >> 1];
  return usual ? Math.max(1, FLIGHT / usual) : 1;
}
