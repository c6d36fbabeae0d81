// @ts-check
// The Pins view: searching, filtering, sorting and paging through the pinset.

import { fileAddress, isReadOnly } from './about.js';
import { isAbort } from './api.js';
import { action, badge, cidLink, el, errorText, fill, number, peerLink, pinLink, poll, renewing, table, time } from './dom.js';
import { setCopies, unpinAll } from './edit.js';
import { health } from './health.js';
import { MAX_LISTED, PAGE_ROWS, pages, states } from './listing.js';

/** @typedef {import('./types.js').View} View */
/** @typedef {import('./listing.js').Row} Row */

/** @type {[string, string][]} */
const STATES = [
  ['', 'All'],
  ['error,unexpectedly_unpinned', 'With errors'],
  ['queued,pinning', 'Waiting or being fetched'],
  ['pinned', 'Pinned'],
];

/** @type {[string, string][]} */
const ORDERS = [['', 'As stored'], ['name', 'Name'], ['-created', 'Newest first'], ['created', 'Oldest first']];

/** The most recent query, so that returning from a pin restores the list. */
let last = { text: '', state: '', peer: '', order: /** @type {import('./listing.js').Query['order']} */ (''), page: 0 };
let pageOf = pages(last);

/** Returns the URL fragment of the most recent query. */
export function lastSearch() {
  const { text, state, order, peer } = last;
  const query = String(new URLSearchParams(Object.entries({ text, state, order, peer }).filter(([, value]) => value)));
  return query ? `#/pins?${query}` : '#/pins';
}

/** Takes the query from the URL, unless it is the most recent one, which keeps its page. */
function readSearch() {
  if (location.hash === lastSearch()) return;
  const query = new URLSearchParams(location.hash.replace(/^[^?]*/, ''));
  /** @param {string} name @param {[string, string][]} choices */
  const choice = (name, choices) => choices.find(([value]) => value === query.get(name))?.[0] ?? '';
  const order = /** @type {''} */ (choice('order', ORDERS));
  last = { text: query.get('text') ?? '', state: choice('state', STATES), peer: query.get('peer') ?? '', order, page: 0 };
  pageOf = pages(last);
}

/** @param {View} view */
export function pins(view) {
  const { root, signal, onEvent } = view;
  readSearch();
  /** The selected CIDs. Only pins on the visible page can be selected. @type {Set<string>} */
  const selected = new Set();
  const all = el('input', { type: 'checkbox', name: 'all' });
  const nSelected = el('span', { class: 'soft' });
  const bulk = [action('Set copies', () => load(), () => setCopies(selected)), action('Unpin selected', () => load(), () => unpinAll(selected, rows, signal), 'danger')];
  const selection = el('p', { class: 'actions', hidden: true }, el('label', { class: 'check' }, all, 'Select all on this page'), bulk, nSelected);
  const text = el('input', { name: 'text', type: 'search', placeholder: 'Name, key=value or start of a CID', autocomplete: 'off', spellcheck: 'false' });
  const state = el('select', { name: 'state' }, STATES.map(([value, name]) => el('option', { value }, name)));
  const order = el('select', { name: 'order' }, ORDERS.map(([value, name]) => el('option', { value }, name)));
  const status = el('p', { class: 'status', role: 'status' });
  const notice = el('p', { class: 'card', role: 'status', hidden: true },
    'Some pins are unavailable or have too few copies. This filter can hide them, because an offline peer reports no errors. ',
    el('a', { href: '#/replicas' }, 'Show all affected pins'));
  const back = el('button', { disabled: true, onclick: () => turn(-1) }, 'Previous');
  const next = el('button', { disabled: true, onclick: () => turn(1) }, 'Next');
  const place = el('span', { class: 'soft' });
  const list = table('Pins', ['Name', 'CID', 'Added', 'Copies', 'State', 'File'], (/** @type {Row} */ row) => row.cid, cells);
  const start = el('p', { class: 'actions', hidden: true }, el('a', { class: 'button primary', href: '#/add' }, 'Add files'));
  fill(root,
    el('h1', {}, 'Pins'),
    el('form', { class: 'filters', role: 'search', onsubmit: (/** @type {Event} */ event) => { event.preventDefault(); begin(); } },
      el('label', { class: 'grow' }, 'Search', text), el('label', {}, 'State', state), el('label', {}, 'Order', order),
      el('button', { class: 'primary' }, 'Search')),
    last.peer && el('p', {}, 'Only pins allocated to ', peerLink(last.peer), '. ', el('a', { href: '#/pins' }, 'Show all pins')),
    status, notice, selection, list.node, start,
    el('nav', { class: 'actions', 'aria-label': 'Pages of the list' }, back, next, place));
  [text.value, state.value, order.value] = [last.text, last.state, last.order];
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

  const isErrorFilter = () => last.state.includes('error');
  const renewNotice = poll(view, 5000, async () => {
    if (!isErrorFilter()) return;
    const { problems } = await health(signal);
    notice.hidden = !isErrorFilter() || !problems.some(({ kind }) => kind === 'pins_unavailable' || kind === 'pins_under_replicated');
  }, /^(peer|missed)/);

  function begin() {
    last = { text: text.value.trim(), state: state.value, peer: last.peer, order: /** @type {''} */ (order.value), page: 0 };
    if (location.hash !== lastSearch()) history.pushState(null, '', lastSearch());
    pageOf = pages(last);
    if (!isErrorFilter()) notice.hidden = true;
    renewNotice();
    load();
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
      const known = new Map(rows.map((row) => [row.cid, row.peers]));
      for (const row of found.rows) row.peers ??= known.get(row.cid) ?? null;
      ({ rows, isLast } = found);
      clearTimeout(slow);
      const isAll = !last.text && !last.state && !last.peer && last.order !== 'name';
      total = found.total ?? (isAll && !isLast ? total : null);
      draw();
      await Promise.all([readStates(own), isAll && !isLast && count(own)]);
    } catch (error) {
      if (!isAbort(error)) status.textContent = errorText(error);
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
    status.textContent = `${n} ${seen === 1 && isLast ? 'pin' : 'pins'}${last.order === 'name' ? ' with a name' : ''}`;
    start.hidden = rows.length > 0 || Boolean(last.text || last.state || last.peer) || isReadOnly();
    drawRows();
    place.textContent = rows.length ? `${number(first + 1)} to ${number(seen)}` : '';
    back.disabled = last.page === 0;
    next.disabled = isLast;
  }

  function drawRows() {
    list.draw(rows, last.text || last.state || last.peer ? 'No pin matches the search.' : 'Nothing is pinned yet.');
    for (const cid of selected) if (!rows.some((row) => row.cid === cid)) selected.delete(cid);
    for (const box of list.node.querySelectorAll('input')) box.checked = selected.has(box.value);
    all.checked = selected.size > 0 && selected.size === rows.length;
    for (const button of bulk) button.disabled = !selected.size;
    nSelected.textContent = selected.size ? `${number(selected.size)} selected` : '';
    selection.hidden = isReadOnly() || !rows.length;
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
    await states([...now.keys()], own, (info) => {
      const row = now.get(info.cid);
      if (row) row.peers = info.peer_map;
    });
    if (!own.aborted) drawRows();
  }

  const renewStates = renewing(signal, 1000, () => readStates(signal));

  const renewList = renewing(signal, 1500, () => load());
  renewList();
  onEvent((event) => {
    const isShown = rows.some((row) => row.cid === event.cid);
    if (['pinned', 'unpinned', 'missed', 'started'].includes(event.type)) renewList();
    else if (isShown) renewStates();
  });
  // Events cover only the contacted peer's statuses, so pins that are in progress are polled.
  const timer = setInterval(() => {
    const isMoving = (/** @type {Row} */ row) => Object.values(row.peers ?? {}).some((info) => /queued|pinning/.test(info.status));
    if (!document.hidden && rows.some(isMoving)) renewStates();
  }, 3000);
  signal.addEventListener('abort', () => clearInterval(timer));
}

/** @param {Row} row */
function cells(row) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const info of Object.values(row.peers ?? {})) counts.set(info.status, (counts.get(info.status) ?? 0) + 1);
  const shown = [...counts].filter(([state]) => state !== 'remote');
  const file = fileAddress(row.cid);
  return [
    el('div', { class: 'selectable' },
      !isReadOnly() && el('input', { type: 'checkbox', value: row.cid, 'aria-label': `Select ${row.name || row.cid}` }),
      row.name ? pinLink(row.cid, row.name) : el('span', { class: 'soft' }, 'unnamed')),
    cidLink(row.cid),
    time(row.created),
    row.wanted,
    shown.length ? shown.map(([state, count]) => badge(state, count)) : '…',
    file ? el('a', { href: file, target: '_blank', rel: 'noopener noreferrer' }, 'Open', el('span', { class: 'hidden' }, ` ${row.name || row.cid}`)) : '–',
  ];
}
