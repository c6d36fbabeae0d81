// @ts-check
// DOM helpers. Strings from peers and users are always inserted as text, never as markup.

import { Unreachable, isAbort } from './api.js';

/** @typedef {Node | string | number | null | undefined | false} Child */

/**
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Record<string, any>} [attributes] Function values such as `onclick` are added as event listeners.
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

/** @param {string} tag @param {Record<string, string | number>} attributes */
export function svg(tag, attributes) {
  const node = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, String(value));
  return node;
}

/**
 * Replaces a node's children unless they are unchanged, which preserves selection, focus and listeners.
 * Because old listeners can survive, they must capture only a key and look up current data when called.
 * @param {Element} node
 * @param {...(Child | Child[])} children
 */
export function fill(node, ...children) {
  const nodes = children.flat().filter((child) => child !== null && child !== undefined && child !== false && child !== '');
  const next = document.createElement('div');
  next.append(...nodes.map((child) => (child instanceof Node ? child : String(child))));
  // What the user has unfolded stays so.
  const folds = next.querySelectorAll('details');
  node.querySelectorAll('details').forEach((old, n) => folds[n]?.toggleAttribute('open', old.open));
  const isSame = node.childNodes.length === next.childNodes.length
    && [...node.childNodes].every((child, n) => child.isEqualNode(next.childNodes[n] ?? null));
  if (!isSame) node.replaceChildren(...next.childNodes);
}

/**
 * Sets an attribute, or removes it for null.
 * @param {Element} node
 * @param {string} name
 * @param {string | null} value
 */
export function set(node, name, value) {
  if (value === null) node.removeAttribute(name);
  else if (node.getAttribute(name) !== value) node.setAttribute(name, value);
}

/**
 * Creates a table that reuses its rows by key when redrawn. ARIA roles are explicit, because narrow screens restyle the
 * rows as cards.
 * @template T
 * @param {string} caption
 * @param {string[]} heads
 * @param {(item: T) => string} key
 * @param {(item: T) => (Child | Child[])[]} cells The first cell is the row's heading.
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
  /** @param {T[]} items @param {string} nothing The text to show if there are no items. */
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

/** The colour and the label of each status of a pin on a peer. @type {Record<string, [string, string]>} */
const STATES = {
  pinned: ['good', 'stored'],
  sharded: ['good', 'stored in parts'],
  pinning: ['busy', 'fetching'],
  unpinning: ['busy', 'removing'],
  pin_queued: ['busy', 'waiting'],
  unpin_queued: ['busy', 'removing'],
  pin_error: ['bad', 'failed'],
  unpin_error: ['bad', 'removal failed'],
  offline: ['bad', 'offline'],
  cluster_error: ['bad', 'no response'],
  unexpectedly_unpinned: ['bad', 'lost'],
  remote: ['', 'not needed here'],
  unpinned: ['', 'not stored'],
};

/**
 * Renders the status of a pin on one peer.
 * @param {string} state
 * @param {number} [percent] How much of the content has been fetched.
 */
export function badge(state, percent) {
  const [kind, text] = STATES[state] ?? ['', state.replaceAll('_', ' ')];
  return label(kind, state === 'pinning' && percent !== undefined ? `${text} ${percent}%` : text);
}

/** Renders content that is folded away. @param {string} summary @param {...(Child | Child[])} children */
export function details(summary, ...children) {
  return el('details', {}, el('summary', {}, summary), ...children);
}

/**
 * Creates a folded section whose content is costly to fetch. `load` fills `content`. It runs only when the user opens
 * the section or asks for a refresh.
 * @param {string} summary @param {HTMLElement} content @param {() => Promise<void>} load
 */
export function detailsOnDemand(summary, content, load) {
  const status = el('span', { class: 'soft', role: 'status' });
  const refresh = action('Refresh', null, async () => {
    status.textContent = 'Asking the peers';
    try {
      await load();
      status.textContent = '';
    } catch (error) {
      status.textContent = `${summary} could not be loaded. ${errorText(error)}`;
    }
  });

  const section = details(summary, content, el('p', { class: 'actions' }, refresh, status));
  section.addEventListener('toggle', () => section.open && refresh.click());
  return section;
}

/** @param {string} state */
export function isBad(state) {
  return STATES[state]?.[0] === 'bad';
}

/** @param {string} cid */
export function cidLink(cid) {
  return el('a', { href: `#/pin/${cid}`, class: 'cid', title: cid }, short(cid));
}

/** Renders a user-supplied name, isolating its writing direction. @param {string} name */
export function named(name) {
  return el('bdi', { class: 'name' }, name);
}

/** @param {string} text */
export function short(text) {
  return text.length > 20 ? `${text.slice(0, 8)}…${text.slice(-6)}` : text;
}

/** Decodes a part of the URL. A part with invalid escapes is taken literally. @param {string} text */
export function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

const numbers = new Intl.NumberFormat();

/** @param {number} value */
export function number(value) {
  return numbers.format(value);
}

/** Formats a number with the singular or the plural of a phrase. @param {number} n @param {string} singular @param {string} plural */
export function counted(n, singular, plural) {
  return `${number(n)} ${n === 1 ? singular : plural}`;
}

const relative = new Intl.RelativeTimeFormat(undefined, { numeric: 'auto' });
/** @type {[Intl.RelativeTimeFormatUnit, number][]} */
const SPANS = [['year', 31557600], ['month', 2629800], ['day', 86400], ['hour', 3600], ['minute', 60], ['second', 1]];

/**
 * Renders a relative time with the full date as a tooltip. Go's zero time is shown as a dash.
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

/** Returns the message to display for an error. @param {unknown} error */
export function errorText(error) {
  // A TypeError means that a response had fields of unexpected types.
  if (error instanceof TypeError) return 'The response of the peer is not valid.';
  return error instanceof Error ? error.message : String(error);
}

/** The removal timer of each notification. @type {WeakMap<Element, number>} */
const ends = new WeakMap();

/**
 * Shows a notification for ten seconds. Repeating it restarts the timer.
 * @param {string} text
 * @param {{ label: string, run: () => void }} [offer] A button that closes the notification and calls `run`.
 */
export function note(text, offer) {
  const notes = document.getElementById('notes');
  // An offer belongs to one action, so its notification is never reused.
  const shown = offer ? undefined : [...notes?.children ?? []].find((one) => one.firstChild?.textContent === text);
  /** @type {Element} */
  const node = shown ?? el('div', { class: 'note' }, el('span', {}, text),
    offer && el('button', { onclick: () => { node.remove(); offer.run(); } }, offer.label),
    el('button', { onclick: () => node.remove() }, 'Close'));
  if (!shown) notes?.append(node);
  clearTimeout(ends.get(node));
  ends.set(node, setTimeout(() => node.remove(), 10000));
}

/** Copies text to the clipboard, and confirms it with `message`. @param {string} text @param {string} message */
export async function copy(text, message) {
  try {
    await navigator.clipboard.writeText(text);
    note(message);
  } catch {
    // This API is available only on localhost or over HTTPS.
    note(copyBySelection(text) ? message : text);
  }
}

/** Returns whether the browser has copied the text. @param {string} text */
function copyBySelection(text) {
  const focused = document.activeElement;
  const input = el('input', { class: 'hidden', value: text });
  document.body.append(input);
  input.select();
  const isCopied = document.execCommand('copy');

  input.remove();
  if (focused instanceof HTMLElement) focused.focus();
  return isCopied;
}

/**
 * Resolves the most recent confirmation dialog.
 * @type {(isSure: boolean) => void}
 */
let answer = () => {};

/**
 * @param {string} title
 * @param {string} text
 * @param {string} yes The label of the confirm button.
 * @param {HTMLElement[]} [fields] Form fields to show below the text.
 * @param {string} [kind] The class of the confirm button.
 * @returns {Promise<boolean>}
 */
export function sure(title, text, yes, fields = [], kind = fields.length ? 'primary' : 'danger') {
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
  setText('question-no', 'Cancel');
  setText('question-error', '');
  document.getElementById('question-fields')?.replaceChildren(...fields);
  set(/** @type {Element} */ (document.getElementById('question-yes')), 'class', kind);
  dialog.returnValue = 'no';
  dialog.showModal();
  return new Promise((resolve) => {
    // The previous dialog's close event can arrive after this one has opened, and must be ignored.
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

/**
 * Shows a secret that has just been created, with a button that copies it. Closing the dialog undoes nothing.
 * @param {string} title
 * @param {string} text
 * @param {HTMLElement[]} fields
 * @param {{ kind: string, value: string }} secret Its kind is a noun, such as “link”.
 */
export async function showSecret(title, text, fields, { kind, value }) {
  const answered = sure(title, text, `Copy ${kind}`, fields);
  fill(/** @type {Element} */ (document.getElementById('question-no')), 'Done');
  if (await answered) await copy(value, `The ${kind} is in the clipboard.`);
}

/**
 * Shows a form dialog and calls `save` when the user submits it. If `save` throws, the dialog stays open with the
 * user's input and shows the error. Closing the dialog does not cancel a running `save`, whose outcome is still returned.
 * @param {string} title
 * @param {string} text
 * @param {string} yes The label of the submit button.
 * @param {HTMLElement[]} fields
 * @param {() => Promise<string | void>} save
 * @returns {Promise<string | void>} The result of `save`, or nothing if the user cancelled.
 */
export async function formDialog(title, text, yes, fields, save) {
  const dialog = /** @type {HTMLDialogElement} */ (document.getElementById('question'));
  const reason = /** @type {HTMLElement} */ (document.getElementById('question-error'));
  const button = /** @type {HTMLElement} */ (document.getElementById('question-yes'));
  /** The call of `save` that is running or has succeeded. @type {Promise<string | void> | undefined} */
  let saving;
  // All dialogs share one element, which may show another dialog by the time `save` ends.
  let isShown = true;
  /** @param {Event} event */
  const submit = async (event) => {
    event.preventDefault();
    if (saving) return;
    reason.textContent = '';
    set(button, 'aria-busy', 'true');
    try {
      saving = save();
      await saving;
      if (isShown) dialog.close('yes');
    } catch (error) {
      if (!isShown || !dialog.open) return;
      saving = undefined;
      set(button, 'aria-busy', null);
      reason.textContent = errorText(error);
      reason.scrollIntoView({ block: 'nearest' });
    }
  };
  dialog.addEventListener('submit', submit);
  await sure(title, text, yes, fields);
  isShown = false;
  dialog.removeEventListener('submit', submit);
  set(button, 'aria-busy', null);
  return saving;
}

/** Maximum interval between refreshes of a slow request, in milliseconds. */
const MAX_PAUSE = 30000;

/**
 * Returns a throttled version of `run`. Runs never overlap, and the pause between them grows with their duration.
 * Its property `now` skips the pause, for a change that the user has just made. Network failures are not reported
 * here, because the application shell shows them.
 * @param {AbortSignal} signal
 * @param {number} every The minimum pause between runs, in milliseconds.
 * @param {() => Promise<void>} run
 */
export function renewing(signal, every, run) {
  let isRunning = false;
  let isDue = false;
  let isUrgent = false;
  let endPause = () => {};
  const begin = async () => {
    isDue = true;
    if (isRunning) return;
    isRunning = true;
    while (isDue && !signal.aborted) {
      isDue = false;
      isUrgent = false;
      const began = performance.now();
      try {
        await run();
      } catch (error) {
        if (!isAbort(error) && !(error instanceof Unreachable)) note(errorText(error));
      }
      const pause = Math.max(every, Math.min(10 * (performance.now() - began), MAX_PAUSE));
      await new Promise((resolve) => {
        endPause = () => resolve(undefined);
        setTimeout(endPause, isUrgent ? 0 : pause);
      });
    }
    isRunning = false;
  };
  const now = () => {
    isUrgent = true;
    endPause();
    return begin();
  };
  return Object.assign(begin, { now });
}

/**
 * Runs `run` now, periodically while the tab is visible, and after events. Returns a function that requests a run.
 * @param {import('./types.js').View} view
 * @param {number} every The period, in milliseconds.
 * @param {() => Promise<void>} run
 * @param {RegExp} [types] The types of events that cause a run.
 */
export function poll({ signal, onEvent }, every, run, types = /./) {
  const renew = renewing(signal, 2000, run);
  const timer = setInterval(() => document.hidden || renew(), every);
  signal.addEventListener('abort', () => clearInterval(timer));
  onEvent((event) => types.test(event.type) && renew());
  renew();
  return renew;
}

/**
 * Creates a button that shows the result or the error of `work`, and ignores clicks meanwhile. It is not disabled,
 * because it would lose the keyboard focus.
 * @param {string} text
 * @param {(() => unknown) | null} after Called when the work has ended.
 * @param {() => Promise<string | void>} work
 * @param {string} [kind] The button's class.
 * @returns {HTMLButtonElement}
 */
export function action(text, after, work, kind) {
  const button = el('button', { type: 'button', class: kind }, text);
  button.addEventListener('click', async () => {
    if (button.hasAttribute('aria-busy')) return;
    set(button, 'aria-busy', 'true');
    try {
      const message = await work();
      if (message) note(message);
    } catch (error) {
      if (!isAbort(error)) note(errorText(error));
    }
    set(button, 'aria-busy', null);
    after?.();
  });
  return button;
}

/** @param {string} text @param {HTMLElement} control */
export function field(text, control) {
  return el('label', {}, text, control);
}

/** @param {string} name @param {{ id: string, name: string }[]} peers */
export function peerSelect(name, peers) {
  return el('select', { name, required: true }, peers.map((peer) => el('option', { value: peer.id }, peer.name || short(peer.id))));
}

/** @param {string} id @param {string} [name] */
export function peerLink(id, name) {
  return el('a', { href: `#/peer/${encodeURIComponent(id)}` }, named(name || short(id)));
}

/** @param {string} cid @param {string} name */
export function pinLink(cid, name) {
  return name.trim() ? el('a', { href: `#/pin/${cid}` }, named(name)) : cidLink(cid);
}

/** Renders a coloured label. @param {string} kind @param {string} text */
export function label(kind, text) {
  return el('span', { class: `badge ${kind}` }, text);
}

/** Renders one entry of a description list. @param {string} name @param {...(Child | Child[])} value */
export function fact(name, ...value) {
  return [el('dt', {}, name), el('dd', {}, ...value)];
}

/** @param {string} name @param {Child} value */
export function tile(name, value) {
  return el('div', { class: 'tile' }, el('dt', {}, name), el('dd', {}, value));
}
