// @ts-check
// The Files view: uploading, and searching, sorting and paging through the pinset.

import { isGuest, may, mayUnpin } from './about.js';
import { isAbort } from './api.js';
import { action, badge, cidLink, el, errorText, fill, named, number, peerLink, pinLink, poll, renewing, table, time } from './dom.js';
import { setReplicas, unpinAll } from './edit.js';
import { filesOf, labelOf, percentages, sharedNames } from './file-info.js';
import { health } from './health.js';
import { icon } from './icons.js';
import { MAX_LISTED, PAGE_ROWS, isPair, pages, sortsStates, states } from './listing.js';
import { uploadPrivacy } from './privacy.js';
import { upload, uploads, watchUploads } from './upload.js';
import { acceptDrops, picker, uploadReport } from './upload-controls.js';
import { size } from './values.js';

/** @typedef {import('./types.js').View} View */
/** @typedef {import('./listing.js').Row} Row */

/** @type {[string, string][]} */
const STATES = [
  ['', 'All states'],
  ['error,unexpectedly_unpinned', 'With errors'],
  ['queued,pinning', 'Being fetched'],
  ['pinned', 'Pinned'],
];

const NEWEST = '-created';

/** @type {[string, string][]} */
const ORDERS = [[NEWEST, 'Newest first'], ['created', 'Oldest first'], ['-size', 'Largest first'], ['file_name', 'File name'], ['name', 'Pin name']];

/** What a pin needs to be listed in each of the orders that leave pins out. @type {Record<string, string>} */
const NEEDS = { '-size': ' of known size', file_name: ' with a file name', name: ' with a name' };

/** Maximum number of listed pins whose progress is fetched. Each needs a request to all its peers. */
const MAX_PERCENTAGES = 8;

/** For how long after its creation a pin without a size is checked again, in milliseconds. */
const SIZE_TIMEOUT = 120000;

/** The most recent query, so that returning from a pin restores the list. */
let last = { text: '', state: '', peer: '', order: NEWEST, page: 0 };
let pageOf = pages(last);

/** Returns the URL fragment of the most recent query. */
export function lastSearch() {
  const { text, state, order, peer } = last;
  const query = String(new URLSearchParams(Object.entries({ text, state, order: order === NEWEST ? '' : order, peer }).filter(([, value]) => value)));
  return query ? `#/files?${query}` : '#/files';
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
export function files(view) {
  const { root, signal, onEvent } = view;
  readSearch();
  /** The selected CIDs. Only pins on the visible page can be selected. @type {Set<string>} */
  const selected = new Set();
  const all = el('input', { type: 'checkbox', name: 'all' });
  const nSelected = el('span', { class: 'soft' });
  const bulk = [action('Set replicas', () => load(), () => setReplicas(selected)), action('Unpin selected', () => load(), () => unpinAll(selected, rows.map((row) => ({ cid: row.cid, name: labelOf(row) })), signal), 'danger')];
  if (!may('write')) bulk.shift();
  const selection = el('p', { class: 'actions', hidden: true }, el('label', { class: 'check' }, all, 'Select this page'), bulk, nSelected);
  const text = el('input', { name: 'text', type: 'search', placeholder: 'Name, CID or key=value', autocomplete: 'off', spellcheck: 'false' });
  const state = el('select', { name: 'state' }, STATES.map(([value, name]) => el('option', { value }, name)));
  const order = el('select', { name: 'order' }, ORDERS.map(([value, name]) => el('option', { value }, name)));
  const status = el('p', { class: 'status', role: 'status' });
  const notice = el('p', { class: 'card', role: 'status', hidden: true },
    'Some pins are unavailable or have too few replicas. This filter can hide them, because an offline peer reports no errors. ',
    el('a', { href: '#/replicas' }, 'Show all affected pins'));
  const back = el('button', { disabled: true, onclick: () => turn(-1) }, 'Previous');
  const next = el('button', { disabled: true, onclick: () => turn(1) }, 'Next');
  const place = el('span', { class: 'soft' });
  const pager = el('nav', { class: 'actions', 'aria-label': 'Pages of the list', hidden: true }, back, next, place);
  const list = table('Files', ['Name', 'Size', 'Added', 'Replicas', 'CID'], (/** @type {Row} */ row) => row.cid, cells);
  list.node.classList.add('files');
  /** @type {import('./upload-controls.js').Uploader} */
  const uploader = { begin: (selection) => upload(selection, '', false), includesHidden: () => false };
  if (may('add')) acceptDrops(list.node, uploader, signal);
  fill(root,
    el('div', { class: 'title' }, el('h1', {}, 'Files'), may('add') && el('p', { class: 'actions' },
      el('span', { class: 'soft wide' }, 'Drop files anywhere, or'), picker('Upload', false, uploader, 'primary'), picker('Upload a folder', true, uploader, 'wide'),
      el('a', { class: 'button', href: '#/add' }, 'More options'))),
    may('add') && uploadPrivacy(),
    uploadReport(signal, true),
    el('form', { class: 'filters', role: 'search', onsubmit: (/** @type {Event} */ event) => { event.preventDefault(); begin(); } },
      el('label', { class: 'grow' }, el('span', { class: 'hidden' }, 'Search'), text), el('button', {}, 'Search'),
      el('label', {}, el('span', { class: 'hidden' }, 'State'), state), el('label', {}, el('span', { class: 'hidden' }, 'Order'), order)),
    last.peer && el('p', {}, 'Only pins allocated to ', peerLink(last.peer), '. ', el('a', { href: '#/files' }, 'Show all pins')),
    notice, el('div', { class: 'toolbar' }, selection, status), list.node, pager);
  drawQuery();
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

  function drawQuery() {
    [text.value, state.value, order.value] = [last.text, last.state, last.order];
    for (const option of order.options) option.disabled = Boolean(last.state) && !sortsStates(option.value);
  }

  function begin() {
    search(text.value.trim(), state.value, order.value, last.peer);
    drawQuery();
    if (location.hash !== lastSearch()) history.pushState(null, '', lastSearch());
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
    status.textContent = `${n} ${seen === 1 && isLast ? 'pin' : 'pins'}${NEEDS[last.order] ?? ''}`;
    drawRows();
    place.textContent = rows.length ? `${number(first + 1)} to ${number(seen)}` : '';
    back.disabled = last.page === 0;
    next.disabled = isLast;
    pager.hidden = back.disabled && isLast;
  }

  function drawRows() {
    const isSearch = last.text || last.state || last.peer || NEEDS[last.order];
    const hint = isPair(last.text) ? ' With “=”, only metadata is searched. To find a name, type a part of it without “=”.' : '';
    list.draw(rows, isSearch ? `No pin matches the search.${hint}` : `Nothing is pinned yet.${!may('add') ? '' : ' Drop files or folders here, or choose Upload.'}`);
    for (const cid of selected) if (!rows.some((row) => row.cid === cid)) selected.delete(cid);
    for (const box of list.node.querySelectorAll('input')) box.checked = selected.has(box.value);
    all.checked = selected.size > 0 && selected.size === rows.length;
    for (const button of bulk) button.hidden = !selected.size;
    nSelected.textContent = selected.size ? `${number(selected.size)} selected` : '';
    selection.hidden = !mayUnpin() || !rows.length;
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
  // A guest gets no events.
  if (isGuest()) watchUploads(() => uploads.part === null && renewList(), signal);
  onEvent((event) => {
    const isShown = rows.some((row) => row.cid === event.cid);
    if (['pinned', 'unpinned', 'missed', 'started'].includes(event.type)) renewList();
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
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const info of Object.values(row.peers ?? {})) counts.set(info.status, (counts.get(info.status) ?? 0) + 1);
  const shown = [...counts].filter(([state]) => state !== 'remote');
  const name = labelOf(row);
  const others = sharedNames(row.file).filter((other) => other !== name);
  const entry = el('div', { class: 'entry' },
    mayUnpin() && el('input', { type: 'checkbox', value: row.cid, 'aria-label': `Select ${name || row.cid}` }),
    icon(row.file?.kind, row.file?.name || name), pinLink(row.cid, name));
  return [
    [entry, ...others.map((other) => el('div', { class: 'soft' }, named(`also ${other}`)))],
    typeof row.file?.size === 'number' ? size(row.file.size) : '–',
    time(row.created),
    [...(shown.length ? shown.map(([state, count]) => badge(state, count, row.percent)) : ['… ']), el('span', { class: 'soft wide' }, row.wanted)],
    cidLink(row.cid),
  ];
}
