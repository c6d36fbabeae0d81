// @ts-check
// The Pins view: the raw pinset for operators, which the peer searches, sorts and pages.

import { may, mayUnpin } from './about.js';
import { isAbort } from './api.js';
import { copiesBadge, wantedCopies } from './copies.js';
import { action, el, errorText, fill, named, number, peerLink, pinLink, renewing, short, table, time } from './dom.js';
import { setCopies } from './edit.js';
import { filesOf, labelOf, percentages, sharedNames } from './file-info.js';
import { health, healthChanges, latestHealth } from './health.js';
import { icon } from './icons.js';
import { bareItem, pinItem } from './items.js';
import { MAX_LISTED, PAGE_ROWS, isPair, pages, sortsStates, states } from './listing.js';
import { remove } from './remove.js';
import { size } from './values.js';

/** @typedef {import('./types.js').View} View */
/** @typedef {import('./listing.js').Row} Row */

/** @type {[string, string][]} */
const STATES = [
  ['', 'Any'],
  ['error,unexpectedly_unpinned', 'Failed'],
  ['queued,pinning', 'Fetching'],
  ['pinned', 'Stored'],
];

const NEWEST = '-created';

/** @type {[string, string][]} */
const ORDERS = [[NEWEST, 'Newest'], ['created', 'Oldest'], ['-size', 'Largest'], ['name', 'Name'], ['file_name', 'Original name']];

/** What a pin needs to be listed in each of the orders that leave pins out. @type {Record<string, string>} */
const NEEDS = { '-size': ' of known size', file_name: ' with a file name', name: ' with a name' };

/** Maximum number of listed pins whose progress is fetched. Each needs a request to all its peers. */
const MAX_PERCENTAGES = 8;

/** For how long after its creation a pin without a size is checked again, in milliseconds. */
const SIZE_TIMEOUT = 120000;

/** How long after the last keystroke a search starts, in milliseconds. */
const TYPING_PAUSE = 250;

/** The most recent query, so that returning from a pin restores the list. */
let last = { text: '', state: '', peer: '', order: NEWEST, page: 0 };
let pageOf = pages(last);

/** Returns the URL fragment of the most recent query. */
function lastSearch() {
  const { text, state, order, peer } = last;
  const query = String(new URLSearchParams(Object.entries({ text, state, order: order === NEWEST ? '' : order, peer }).filter(([, value]) => value)));
  return query ? `#/pins?${query}` : '#/pins';
}

/** Starts a new query. @param {string} text @param {string} state @param {string} order @param {string} peer */
function search(text, state, order, peer) {
  last = { text, state, peer, order: order && (!state || sortsStates(order)) ? order : NEWEST, page: 0 };
  pageOf = pages(last);
}

/** Takes the query from the URL, unless it is the most recent one, which keeps its page. */
function readSearch() {
  if (location.hash === lastSearch()) return;
  const query = new URLSearchParams(location.hash.replace(/^[^?]*/, ''));
  /** @param {string} name @param {[string, string][]} choices */
  const choice = (name, choices) => choices.find(([value]) => value === query.get(name))?.[0] ?? '';
  search(query.get('text') ?? '', choice('state', STATES), choice('order', ORDERS), query.get('peer') ?? '');
}

/** @param {View} view */
export function pins(view) {
  const { root, signal, onEvent } = view;
  readSearch();
  /** The selected CIDs. Only pins on the visible page can be selected. @type {Set<string>} */
  const selected = new Set();
  const all = el('input', { type: 'checkbox', name: 'all' });
  const nSelected = el('span', { class: 'soft' });
  const bulk = [may('write') && action('Set copies', () => load(), () => setCopies(selected)), action('Remove selected', () => load(), removeSelected, 'danger')];
  const selection = el('p', { class: 'actions toolbar', hidden: true }, el('label', { class: 'check' }, all, 'Select this page'), bulk, nSelected);
  const text = el('input', { name: 'text', 'aria-label': 'Search', type: 'search', placeholder: 'Search', autocomplete: 'off', spellcheck: 'false' });
  const state = el('select', { name: 'state', 'aria-label': 'State' }, STATES.map(([value, name]) => el('option', { value }, name)));
  const order = el('select', { name: 'order', 'aria-label': 'Order' }, ORDERS.map(([value, name]) => el('option', { value }, name)));
  const status = el('p', { class: 'status', role: 'status' });
  const notice = el('p', { class: 'card', role: 'status', hidden: true },
    'An offline peer reports no failures. ', el('a', { href: '#/replicas' }, 'Show all files that lack copies'));
  const back = el('button', { disabled: true, onclick: () => turn(-1) }, 'Previous');
  const next = el('button', { disabled: true, onclick: () => turn(1) }, 'Next');
  const place = el('span', { class: 'soft' });
  const pager = el('nav', { class: 'actions', 'aria-label': 'Pages of the list', hidden: true }, back, next, place);
  const list = table('Pins', ['Name', 'Size', 'Added', 'Copies'], (/** @type {Row} */ row) => row.cid, cells);
  list.node.classList.add('compact', 'pins');
  fill(root,
    el('h1', { class: 'hidden' }, 'Pins'),
    el('form', { class: 'filters', role: 'search', onsubmit: (/** @type {Event} */ event) => { event.preventDefault(); begin(); } },
      text, state, order),
    last.peer && el('p', {}, 'Only pins for ', peerLink(last.peer), '. ', el('a', { href: '#/pins' }, 'Show all')),
    notice, selection, list.node, status, pager);
  text.value = last.text;
  drawQuery();
  /** The timer of the search that typing has scheduled. @type {number | undefined} */
  let typing;
  text.addEventListener('input', () => {
    clearTimeout(typing);
    typing = setTimeout(begin, TYPING_PAUSE);
  });
  signal.addEventListener('abort', () => clearTimeout(typing));
  state.addEventListener('change', begin);
  order.addEventListener('change', begin);
  all.addEventListener('change', () => {
    selected.clear();
    if (all.checked) for (const row of rows) selected.add(row.cid);
    drawRows();
  });
  list.node.addEventListener('change', ({ target }) => {
    if (!(target instanceof HTMLInputElement)) return;
    if (target.checked) selected.add(target.value);
    else selected.delete(target.value);
    drawRows();
  });

  /** @type {Row[]} */
  let rows = [];
  let isLast = true;
  /** Number of pins on all pages, if known. @type {number | null} */
  let total = null;
  let reading = new AbortController();
  signal.addEventListener('abort', () => reading.abort());

  /** The problems of the cluster when the copies were last read. */
  let knownProblems = JSON.stringify(latestHealth()?.problems);
  healthChanges.addEventListener('change', () => {
    const problems = JSON.stringify(latestHealth()?.problems);
    if (problems !== knownProblems) renewList();
    knownProblems = problems;
  }, { signal });

  function drawQuery() {
    state.value = last.state;
    order.value = last.order;
    for (const option of order.options) option.disabled = Boolean(last.state) && !sortsStates(option.value);
  }

  function begin() {
    clearTimeout(typing);
    // One search is one step in the browser's history, however many keys it takes.
    const refinesText = last.text && last.state === state.value && last.order === order.value;
    search(text.value.trim(), state.value, order.value, last.peer);
    drawQuery();
    if (location.hash !== lastSearch()) history[refinesText ? 'replaceState' : 'pushState'](null, '', lastSearch());
    load();
  }

  async function removeSelected() {
    const chosen = rows.filter((row) => selected.has(row.cid));
    // The rows lack the owners and the earlier names, which decide what a removal ends.
    const pins = await filesOf(chosen.map((row) => row.cid), signal);
    const items = chosen.map((row) => {
      const pin = pins.get(row.cid);
      return pin ? pinItem(pin) : bareItem(row.cid, labelOf(row) || short(row.cid));
    });
    await remove(items, signal);
  }

  /** Loads and draws the current page. */
  async function load(isTurn = false) {
    reading.abort();
    reading = new AbortController();
    const own = reading.signal;
    // Show a loading message only if the request is slow.
    const slow = setTimeout(() => { status.textContent = 'Looking'; }, 300);
    try {
      let found = await pageOf(last.page, own, isTurn);
      while (!found.rows.length && last.page > 0) {
        last.page -= 1;
        found = await pageOf(last.page, own, isTurn);
      }
      if (own.aborted) return;
      const known = new Map(rows.map((row) => [row.cid, row]));
      for (const row of found.rows) {
        row.peers ??= known.get(row.cid)?.peers ?? null;
        row.file ??= known.get(row.cid)?.file ?? null;
        row.percent = known.get(row.cid)?.percent;
      }
      ({ rows, isLast } = found);
      clearTimeout(slow);
      const isAll = !last.text && !last.state && !last.peer && !NEEDS[last.order];
      total = found.total ?? (isAll && !isLast ? total : null);
      draw();
      await Promise.all([readStates(own), isAll && !isLast && count(own)]);
    } catch (error) {
      if (isAbort(error)) return;
      status.textContent = errorText(error);
      status.hidden = false;
    } finally {
      clearTimeout(slow);
    }
  }

  /** @param {AbortSignal} own */
  async function count(own) {
    total = (await health(own)).pins;
    draw();
  }

  function draw() {
    const first = last.page * PAGE_ROWS;
    const seen = first + rows.length;
    const n = total === MAX_LISTED && last.state ? `${number(total)} or more`
      : total && total > seen ? number(total) : isLast ? number(seen) : `More than ${number(seen)}`;
    status.textContent = `${n} ${seen === 1 && isLast ? 'pin' : 'pins'}${NEEDS[last.order] ?? ''}`;
    status.hidden = !seen;
    const lacksCopies = latestHealth()?.problems.some(({ kind }) => kind === 'pins_unavailable' || kind === 'pins_under_replicated');
    notice.hidden = !(last.state.includes('error') && lacksCopies);
    drawRows();
    place.textContent = rows.length ? `${number(first + 1)} to ${number(seen)}` : '';
    back.disabled = last.page === 0;
    next.disabled = isLast;
    pager.hidden = back.disabled && isLast;
  }

  function drawRows() {
    const isSearch = last.text || last.state || last.peer || NEEDS[last.order];
    const hint = isPair(last.text) ? ' With “=”, only metadata is searched. To find a name, type a part of it without “=”.' : ' The search does not look inside folders.';
    list.draw(rows, isSearch ? `Nothing matches.${last.text && hint}` : 'Nothing is pinned.');
    for (const cid of selected) if (!rows.some((row) => row.cid === cid)) selected.delete(cid);
    for (const box of list.node.querySelectorAll('input')) box.checked = selected.has(box.value);
    all.checked = selected.size > 0 && selected.size === rows.length;
    nSelected.textContent = selected.size ? `${number(selected.size)} selected` : '';
    selection.hidden = !selected.size;
  }

  /** @param {number} by */
  async function turn(by) {
    last.page += by;
    list.node.scrollIntoView({ block: 'start' });
    await load(true);
  }

  /** @param {AbortSignal} own */
  async function readStates(own) {
    const now = new Map(rows.map((row) => [row.cid, row]));
    const incomplete = rows.filter((row) => !row.file || awaitsSize(row));
    const pins = await filesOf(incomplete.map((row) => row.cid), own);
    for (const row of incomplete) row.file = pins.get(row.cid)?.file ?? row.file;
    drawRows();
    await states([...now.keys()], own, (info) => {
      const row = now.get(info.cid);
      if (row) row.peers = info.peer_map;
    });
    drawRows();
    await Promise.all([...now.values()].filter((row) => hasStatus(row, /^pinning/)).slice(0, MAX_PERCENTAGES).map(async (row) => {
      const peers = await percentages(row.cid, own);
      row.percent = peers.size ? Math.min(...peers.values()) : undefined;
      drawRows();
    }));
  }

  const renewStates = renewing(signal, 1000, () => readStates(signal));

  const renewList = renewing(signal, 1500, () => load());
  renewList();
  onEvent((event) => {
    const isShown = rows.some((row) => row.cid === event.cid);
    if (['pinned', 'unpinned', 'reallocated', 'missed', 'started'].includes(event.type)) renewList();
    else if (isShown) renewStates();
  });
  // Events cover only the contacted peer's statuses, so pins that are in progress are polled.
  const timer = setInterval(() => {
    if (!document.hidden && rows.some((row) => hasStatus(row, /queued|pinning/) || awaitsSize(row))) renewStates();
  }, 3000);
  signal.addEventListener('abort', () => clearInterval(timer));
}

/** @param {Row} row @param {RegExp} pattern */
function hasStatus(row, pattern) {
  return Object.values(row.peers ?? {}).some(({ status }) => pattern.test(status));
}

/** Returns whether the peer is likely to learn the pin's size soon. No event announces that. @param {Row} row */
function awaitsSize(row) {
  return row.file?.size === null && Date.now() - Date.parse(row.created) < SIZE_TIMEOUT;
}

/** @param {Row} row */
function cells(row) {
  const statuses = Object.entries(row.peers ?? {}).filter(([, { status }]) => status !== 'remote');
  const wanted = wantedCopies(row, statuses.map(([peer]) => peer));
  const name = labelOf(row);
  const others = sharedNames(row).filter((other) => other !== name);
  const entry = el('div', { class: 'entry' },
    mayUnpin() && el('input', { type: 'checkbox', value: row.cid, 'aria-label': `Select ${name || row.cid}` }),
    icon(row.file?.kind, row.file?.name || name), pinLink(row.cid, name));
  return [
    [entry, ...others.map((other) => el('div', { class: 'soft' }, named(`also ${other}`)))],
    typeof row.file?.size === 'number' ? size(row.file.size) : '–',
    [time(row.created), row.expires && el('div', { class: 'soft' }, 'expires ', time(row.expires))],
    row.peers ? copiesBadge(statuses.map(([, { status }]) => status), wanted, row.percent) : '…',
  ];
}
