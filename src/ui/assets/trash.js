// @ts-check
// The Trash page: removed pins and folders, and the paths that were removed from folders.

import { may, mayUnpin } from './about.js';
import { collect, get, Refused, request, visibleText } from './api.js';
import {
  action,
  decode,
  details,
  el,
  fill,
  named,
  number,
  poll,
  short,
  sure,
  table,
  time,
} from './dom.js';
import { labelOf, rememberLabel } from './file-info.js';
import { changeFolder } from './folders.js';
import { icon } from './icons.js';
import { fileChanges, isOurs, isSomebodysFile, ownersOf, partiesOf } from './items.js';
import { emptyTrash } from './problems.js';
import { restorePins, restoreReport, restoreSince } from './restore.js';
import { publishedNames } from './sources.js';
import { size } from './values.js';

/** @typedef {import('./types.js').RemovedPin} RemovedPin */

/**
 * @typedef {object} Row
 * @property {string} key
 * @property {string} name
 * @property {string} place Where it was, or whose it was.
 * @property {string | null} kind
 * @property {number | null} size
 * @property {string} removedAt
 * @property {boolean} isGone Whether its content has left the disks.
 * @property {string[]} cids The removed pins. A folder has one for each version.
 * @property {{ folder: string, path: string, cid: string }} [entry] The path in a folder.
 */

/** Maximum number of rows. The peer may remember far more. */
const MAX_ROWS = 300;

/** Maximum number of removed pins that are read. Many of them are old versions of folders. */
const MAX_PINS = 2000;

/** The versions of a folder that have gone within this time were removed with it, in milliseconds. */
const SAME_REMOVAL = 60000;

const EXPLANATION =
  'Removed files are kept while there is room. ' +
  'Files from a folder stay as long as its history, which is 30 days by default.';

/** @param {import('./types.js').View} view */
export function trash(view) {
  const { root, signal } = view;
  const results = el('div', { class: 'results', role: 'status' });
  const status = el('p', { class: 'status', role: 'status' });
  const gone = el('div');
  const heads = ['Name', 'Size', 'Removed', ...(mayUnpin() ? ['Actions'] : [])];
  /** @param {Row} row */
  const keyOf = (row) => row.key;
  const list = table('Trash', heads, keyOf, (row) => cells(row, renew.now).slice(0, heads.length));
  list.node.classList.add('compact');

  const empty = may('admin') && action('Empty trash', () => renew.now(), emptyTrash, 'danger');
  const undo = may('write') && [restoreButton('hour', '1h'), restoreButton('day', '24h')];
  fill(
    root,
    el('div', { class: 'title' }, el('h1', {}, 'Trash'), empty),
    el('p', { class: 'soft' }, EXPLANATION),
    results,
    list.node,
    status,
    gone,
    undo && details('Restore many at once', el('p', { class: 'actions' }, undo)),
  );

  const read = async () => {
    const { rows, isCut } = await readRows(signal);
    const present = rows.filter((row) => !row.isGone);
    list.draw(present, 'The trash is empty.');
    fill(gone, goneList(rows.filter((row) => row.isGone)));
    fill(status, isCut && `Only the ${number(MAX_ROWS)} most recent removals are shown.`);
  };
  const renew = poll(view, 30000, read, /^(pinned|unpinned|missed|started)$/);

  // A long restore shows its progress once a second, and not for every pin.
  const drawResults = () => fill(results, restoreReport());
  const timer = setInterval(drawResults, 1000);
  signal.addEventListener('abort', () => clearInterval(timer));
  fileChanges.addEventListener('change', drawResults, { signal });
  fileChanges.addEventListener('change', renew.now, { signal });
  drawResults();
}

/** @param {AbortSignal} signal */
async function readRows(signal) {
  const names = await publishedNames(signal);
  /** @type {RemovedPin[]} */
  const pins = await collect('/removed?files=true&content=true', signal, MAX_PINS);

  const rows = [...pins.filter(({ pin }) => isSomebodysFile(pin)).map(pinRow)];
  rows.push(...folderRows(pins, names));
  for (const { name, latest } of names) {
    if (latest) rows.push(...(await entryRows(name, signal)));
  }

  rows.sort((a, b) => Date.parse(b.removedAt) - Date.parse(a.removedAt));
  const isCut = rows.length > MAX_ROWS || pins.length === MAX_PINS;
  return { rows: rows.slice(0, MAX_ROWS), isCut };
}

/**
 * @param {RemovedPin} removed
 * @returns {Row}
 */
function pinRow({ pin, file, removed_at, content }) {
  const name = labelOf({ name: pin.name, file });
  rememberLabel({ cid: pin.cid, name });
  return {
    key: pin.cid,
    name: name.trim() ? name : short(pin.cid),
    place: isOurs(pin) ? '' : `from ${ownersOf(pin).join(', ')}`,
    kind: file?.kind ?? null,
    size: file?.size ?? null,
    removedAt: removed_at,
    isGone: content === 'missing',
    cids: [pin.cid],
  };
}

/**
 * Returns one row for each removed folder. The old versions of an existing folder get none.
 * @param {RemovedPin[]} pins The most recent removal first.
 * @param {import('./types.js').PublishedName[]} names
 */
function folderRows(pins, names) {
  /** @type {Map<string, Row>} */
  const rows = new Map();
  for (const removed of pins) {
    const versions = partiesOf(removed.pin).filter((party) => party.startsWith('name/'));
    for (const name of new Set(versions.map((party) => party.split('/')[1] ?? ''))) {
      if (names.some((published) => published.name === name)) continue;

      const first = { ...pinRow(removed), key: name, name, place: '', size: null, cids: [] };
      /** @type {Row} */
      const row = rows.get(name) ?? first;
      const isWithFolder =
        Date.parse(row.removedAt) - Date.parse(removed.removed_at) < SAME_REMOVAL;
      if (isWithFolder) row.cids.push(removed.pin.cid);
      rows.set(name, row);
    }
  }
  return [...rows.values()];
}

/**
 * @param {string} folder
 * @param {AbortSignal} signal
 * @returns {Promise<Row[]>}
 */
async function entryRows(folder, signal) {
  /** @type {import('./types.js').RemovedPath[]} */
  const found = await get(`/names/${folder}/removed`, signal).catch((error) => {
    const isRemovedMeanwhile = error instanceof Refused && error.code === 404;
    if (isRemovedMeanwhile) return [];
    throw error;
  });

  return found.map(({ path, cid, kind, size, removed_at }) => {
    const names = [folder, ...path.split('/').map((segment) => visibleText(decode(segment)))];
    return {
      key: `${folder}/${path} ${cid}`,
      name: names.at(-1) ?? '',
      place: `in ${names.slice(0, -1).join(' / ')}`,
      kind,
      size,
      removedAt: removed_at,
      isGone: false,
      cids: [],
      entry: { folder, path: decode(path), cid },
    };
  });
}

/**
 * @param {Row} row
 * @param {() => void} renew
 */
function cells(row, renew) {
  const mayDelete = may(row.entry ? 'write' : 'admin');
  const buttons = [action('Restore', null, () => restore(row))];
  if (mayDelete) buttons.push(action('Delete', renew, () => deleteForGood(row), 'danger'));
  for (const button of buttons) button.ariaLabel = `${button.textContent} ${row.name}`;

  const place = row.place && el('div', { class: 'soft' }, el('bdi', {}, row.place));
  return [
    el('div', { class: 'entry' }, icon(row.kind, row.name), el('div', {}, named(row.name), place)),
    row.size === null ? '–' : size(row.size),
    time(row.removedAt),
    el('div', { class: 'actions' }, buttons),
  ];
}

/** @param {Row[]} rows */
function goneList(rows) {
  const items = rows.map((row) => el('li', {}, named(row.name), ', removed ', time(row.removedAt)));
  const summary = `No longer on the disks (${number(rows.length)})`;
  return rows.length > 0 && details(summary, el('ul', { class: 'plain card' }, items));
}

/** @param {Row} row */
async function restore({ entry, cids, name }) {
  if (entry) {
    await changeFolder(entry.folder, [{ op: 'link', cid: entry.cid, to: entry.path }]);
    return `Restored “${name}”.`;
  }

  const isClean = await restorePins(cids.map((cid) => ({ cid, name })));
  return isClean ? `Restored “${name}”.` : undefined;
}

/** @param {Row} row */
async function deleteForGood({ entry, cids, name }) {
  const effect = entry ? 'It leaves all versions of its folder.' : 'All peers forget it.';
  const text = `${effect} It cannot be restored afterwards. “Empty trash” frees its space.`;
  if (!(await sure(`Delete “${name}”?`, text, 'Delete'))) return;

  if (entry) {
    const query = new URLSearchParams({ path: entry.path, recursive: 'true' });
    await request('DELETE', `/names/${entry.folder}/history?${query}`);
  }
  for (const cid of cids) await request('DELETE', `/removed/${encodeURIComponent(cid)}`);
  return `Deleted “${name}”.`;
}

/**
 * @param {string} span The name of the duration.
 * @param {string} since
 */
function restoreButton(span, since) {
  return action(`Restore the last ${span}`, null, async () => {
    const title = `Restore everything removed in the last ${span}?`;
    const text =
      'This includes files that expired, that other people removed, or that this list does not ' +
      'show. It leaves out folders, and files from them.';
    if (await sure(title, text, 'Restore')) await restoreSince(since);
  });
}
