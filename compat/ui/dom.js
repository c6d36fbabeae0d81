// @ts-check
// Building the page. What peers and users have written becomes text, never markup.

import { Unreachable, isAbort } from './api.js';

/** @typedef {Node | string | number | null | undefined | false} Child */

/**
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Record<string, any>} [attributes] functions are listeners: `onclick`
 * @param {...(Child | Child[])} children
 * @returns {HTMLElementTagNameMap[T]}
 */
export function el(tag, attributes = {}, ...children) {
  const node = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value === undefined || value === null || value === false) continue;
    if (typeof value === 'function') node.addEventListener(name.slice(2), value);
    else node.setAttribute(name, value === true ? '' : String(value));
  }
  fill(node, ...children);
  return node;
}

/**
 * Replaces what a node holds, unless it looks the same already: what is selected or focused in it stays, with its
 * listeners. So a listener knows what it is about by a key, and looks the rest up when it is called.
 * @param {Element} node
 * @param {...(Child | Child[])} children
 */
export function fill(node, ...children) {
  const nodes = children.flat().filter((child) => child !== null && child !== undefined && child !== false);
  const next = document.createElement('div');
  next.append(...nodes.map((child) => (child instanceof Node ? child : String(child))));
  const isSame = node.childNodes.length === next.childNodes.length
    && [...node.childNodes].every((child, n) => child.isEqualNode(next.childNodes[n] ?? null));
  if (!isSame) node.replaceChildren(...next.childNodes);
}

/** One attribute more or less. @param {Element} node @param {string} name @param {string | null} value */
export function set(node, name, value) {
  if (value === null) node.removeAttribute(name);
  else if (node.getAttribute(name) !== value) node.setAttribute(name, value);
}

/**
 * A table whose rows stay where they are when it is drawn again. Its roles are named, since a narrow screen shows it as cards.
 * @template T
 * @param {string} caption
 * @param {string[]} heads
 * @param {(item: T) => string} key
 * @param {(item: T) => (Child | Child[])[]} cells the first one is the row's heading
 */
export function table(caption, heads, key, cells) {
  const body = el('tbody', { role: 'rowgroup' });
  const node = el('div', { class: 'table' },
    el('table', { role: 'table' },
      el('caption', { class: 'hidden' }, caption),
      el('thead', { role: 'rowgroup' }, el('tr', { role: 'row' }, heads.map((head) => el('th', { scope: 'col', role: 'columnheader' }, head)))),
      body));
  const empty = el('p', { class: 'empty' });
  /** @type {Map<string, HTMLTableRowElement>} */
  let rows = new Map();
  /** @param {T[]} items @param {string} nothing the text to show where there are none */
  const draw = (items, nothing) => {
    /** @type {typeof rows} */
    const next = new Map();
    for (const item of items) {
      const name = key(item);
      const values = cells(item);
      const row = rows.get(name) ?? el('tr', { role: 'row' }, values.map((_, n) => (n === 0
        ? el('th', { scope: 'row', role: 'rowheader' }, el('div'))
        : el('td', { role: 'cell', 'data-label': heads[n] }, el('div')))));
      values.forEach((value, n) => {
        const cell = row.children[n]?.firstElementChild;
        if (cell) fill(cell, value);
      });
      next.set(name, row);
    }
    const order = [...next.values()];
    if (order.length !== body.children.length || order.some((row, n) => body.children[n] !== row)) {
      body.replaceChildren(...order);
    }
    rows = next;
    empty.textContent = nothing;
    if (items.length) empty.remove();
    else node.append(empty);
  };
  return { node, draw };
}

/** @type {Record<string, [string, string]>} */
const STATES = {
  pinned: ['good', '✓'],
  sharded: ['good', '✓'],
  pinning: ['busy', '↓'],
  unpinning: ['busy', '↑'],
  pin_queued: ['busy', '…'],
  unpin_queued: ['busy', '…'],
  pin_error: ['bad', '!'],
  unpin_error: ['bad', '!'],
  cluster_error: ['bad', '!'],
  unexpectedly_unpinned: ['bad', '!'],
};

/**
 * Where a pin stands: a colour, a sign and a word.
 * @param {string} state
 * @param {number} [count]
 */
export function badge(state, count) {
  const [kind, sign] = STATES[state] ?? ['', '–'];
  const label = state.replaceAll('_', ' ');
  return el('span', { class: `badge ${kind}` },
    el('span', { 'aria-hidden': 'true' }, `${sign} `), count === undefined ? label : `${number(count)} ${label}`);
}

/** @param {string} state */
export function isBad(state) {
  return STATES[state]?.[0] === 'bad';
}

/** @param {string} cid */
export function cidLink(cid) {
  return el('a', { href: `#/pin/${cid}`, class: 'cid', title: cid }, short(cid));
}

/** What people call something, in its own direction. @param {string} name */
export function named(name) {
  return el('bdi', { class: 'name' }, name);
}

/** @param {string} text */
export function short(text) {
  return text.length > 20 ? `${text.slice(0, 8)}…${text.slice(-6)}` : text;
}

const numbers = new Intl.NumberFormat();

/** @param {number} value */
export function number(value) {
  return numbers.format(value);
}

/** @param {number} bytes */
export function size(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'];
  const step = bytes < 1024 ? 0 : Math.min(Math.floor(Math.log2(bytes) / 10), units.length - 1);
  const value = bytes / 1024 ** step;
  return `${value < 10 && step ? value.toFixed(1) : Math.round(value)} ${units[step]}`;
}

const relative = new Intl.RelativeTimeFormat(undefined, { numeric: 'auto' });
/** @type {[Intl.RelativeTimeFormatUnit, number][]} */
const SPANS = [['year', 31557600], ['month', 2629800], ['day', 86400], ['hour', 3600], ['minute', 60], ['second', 1]];

/**
 * A time from now, the date behind it. Go's zero time is none.
 * @param {string | null | undefined} text
 */
export function time(text) {
  if (!text || text.startsWith('0001-')) return '–';
  const at = new Date(text);
  if (Number.isNaN(at.getTime())) return text;
  const seconds = (at.getTime() - Date.now()) / 1000;
  const [unit, span] = SPANS.find(([, span]) => Math.abs(seconds) >= span) ?? ['second', 1];
  return el('time', { datetime: at.toISOString(), title: at.toLocaleString() },
    relative.format(Math.round(seconds / span), unit));
}

/** The message of an error. @param {unknown} error */
export function errorText(error) {
  // a document whose fields are of other types than a peer sends
  if (error instanceof TypeError) return 'The peer has sent what this page cannot read.';
  return error instanceof Error ? error.message : String(error);
}

/** When messages go. @type {WeakMap<Element, number>} */
const ends = new WeakMap();

/** A message that stays until it is closed, or for ten seconds after it was last shown. @param {string} text */
export function note(text) {
  const notes = document.getElementById('notes');
  const shown = [...notes?.children ?? []].find((one) => one.firstChild?.textContent === text);
  const node = shown ?? el('div', { class: 'note' }, el('span', {}, text), el('button', { onclick: () => node.remove() }, 'Close'));
  if (!shown) notes?.append(node);
  clearTimeout(ends.get(node));
  ends.set(node, setTimeout(() => node.remove(), 10000));
}

/**
 * Answers the last question.
 * @type {(isSure: boolean) => void}
 */
let answer = () => {};

/**
 * @param {string} title
 * @param {string} text
 * @param {string} yes the word on the button that does it
 * @returns {Promise<boolean>}
 */
export function sure(title, text, yes) {
  answer(false);
  const dialog = /** @type {HTMLDialogElement} */ (document.getElementById('question'));
  /** @param {string} id @param {string} text */
  const setText = (id, text) => {
    const node = document.getElementById(id);
    if (node) node.textContent = text;
  };
  setText('question-title', title);
  setText('question-text', text);
  setText('question-yes', yes);
  dialog.returnValue = 'no';
  dialog.showModal();
  return new Promise((resolve) => {
    // the browser may report the end of the previous question when this one is open already
    const closed = () => {
      if (!dialog.open) answer(dialog.returnValue === 'yes');
    };
    answer = (isSure) => {
      dialog.removeEventListener('close', closed);
      resolve(isSure);
    };
    dialog.addEventListener('close', closed);
  });
}

/** Longest pause between two looks at what takes a peer long, in milliseconds. */
const MAX_PAUSE = 30000;

/**
 * Runs something when it is called: never twice at a time, at most once in a while, and the more seldom the
 * longer it takes the peer. Whether the peer can be reached at all is shown by the frame of the page.
 * @param {AbortSignal} signal
 * @param {number} every milliseconds
 * @param {() => Promise<void>} run
 */
export function renewing(signal, every, run) {
  let isRunning = false;
  let isDue = false;
  const begin = async () => {
    isDue = true;
    if (isRunning) return;
    isRunning = true;
    while (isDue && !signal.aborted) {
      isDue = false;
      const began = performance.now();
      try {
        await run();
      } catch (error) {
        if (!isAbort(error) && !(error instanceof Unreachable)) note(errorText(error));
      }
      const pause = Math.max(every, Math.min(10 * (performance.now() - began), MAX_PAUSE));
      await new Promise((resolve) => setTimeout(resolve, pause));
    }
    isRunning = false;
  };
  return begin;
}
