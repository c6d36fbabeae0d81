// @ts-check
// The Trash page: removed files, directories, folders and pins.

import { may, mayUnpin } from './about.js';
import { collect, post } from './api.js';
import {
  action,
  counted,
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
import { rememberLabel } from './file-info.js';
import { endedLinks } from './folders.js';
import { icon } from './icons.js';
import { announceChange, fileChanges } from './items.js';
import { printable } from './paths.js';
import { restore, restoreReport, restoreSince } from './restore.js';
import { size } from './values.js';

/** @typedef {import('./types.js').TrashItem} TrashItem */

/** Maximum number of rows. The trash may have far more items. */
const MAX_ROWS = 300;

/** Maximum number of things that one sentence names. */
const MAX_NAMED = 5;

/**
 * The kind of icon for each kind of item. That of a pin is unknown.
 * @type {Record<string, string>}
 */
const ICONS = { file: 'file', directory: 'directory', folder: 'directory' };

const EXPLANATION =
  'Removed folders, and files from them, stay for 30 days. ' +
  'Other files are kept while there is room.';

/** @param {import('./types.js').View} view */
export function trash(view) {
  const { root, signal } = view;
  const results = el('div', { class: 'results', role: 'status' });
  const status = el('p', { class: 'status', role: 'status' });
  const heads = ['Name', 'Size', 'Removed', ...(mayUnpin() ? ['Actions'] : [])];
  /** @param {TrashItem} row */
  const keyOf = (row) => row.id;
  const list = table('Trash', heads, keyOf, (row) => cells(row).slice(0, heads.length));
  list.node.classList.add('compact');

  /** @type {TrashItem[]} */
  let shown = [];
  let isCut = false;
  const emptyShown = () => emptyTrash(shown, isCut);
  const empty = mayUnpin() && action('Empty trash', null, emptyShown, 'danger');
  const undo = may('write') && [restoreButton('hour', '1h'), restoreButton('day', '24h')];
  fill(
    root,
    el('div', { class: 'title' }, el('h1', {}, 'Trash'), empty),
    el('p', { class: 'soft' }, EXPLANATION),
    results,
    list.node,
    status,
    undo && details('Restore many at once', el('p', { class: 'actions' }, undo)),
  );

  const read = async () => {
    /** @type {TrashItem[]} */
    const items = await collect('/trash', signal, MAX_ROWS + 1);
    shown = items.slice(0, MAX_ROWS);
    isCut = items.length > MAX_ROWS;

    for (const { kind, cid, path } of shown) if (kind === 'pin') rememberLabel({ cid, name: path });
    list.draw(shown, 'The trash is empty.');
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

/**
 * Returns the name of an item, and those of the directories that it was in.
 * @param {TrashItem} item
 */
function namesOf({ kind, path, cid }) {
  if (kind === 'pin') return { name: path.trim() ? path : short(cid), parents: [] };

  const names = printable(path).split('/');
  return { name: names.at(-1) ?? '', parents: names.slice(0, -1) };
}

/** @param {TrashItem} item */
function cells(item) {
  const { name, parents } = namesOf(item);
  const restoreIt = async () => {
    if (await restore([item.id], [item.path], [])) return `Restored “${name}”.`;
  };
  const deleteIt = async () => {
    const text = 'It cannot be restored afterwards, and its versions and links go with it.';
    if (await sure(`Delete “${name}”?`, text, 'Delete')) return deleteForGood([item]);
  };

  const buttons = [action('Restore', null, restoreIt), action('Delete', null, deleteIt, 'danger')];
  for (const button of buttons) button.ariaLabel = `${button.textContent} ${name}`;

  const place = el('div', { class: 'soft' }, el('bdi', {}, `in ${parents.join(' / ')}`));
  const label = el('div', {}, named(name), parents.length > 0 && place);
  return [
    el('div', { class: 'entry' }, icon(ICONS[item.kind] ?? null, name), label),
    item.size === undefined ? '–' : size(item.size),
    time(item.removed_at),
    el('div', { class: 'actions' }, buttons),
  ];
}

/**
 * Deletes the items that were shown, and none that arrives while the dialog is open.
 * @param {TrashItem[]} items
 * @param {boolean} isCut
 */
async function emptyTrash(items, isCut) {
  if (!items.length) return 'Nothing is listed, so nothing was deleted.';

  const text = `This deletes ${counted(items.length, 'item', 'items')} for good.`;
  const rest = isCut ? ' Older removals are not shown, and stay in the trash.' : '';
  if (await sure('Empty the trash?', text + rest, 'Empty trash')) return deleteForGood(items);
}

/**
 * Deletes items of the trash, and returns what has gone and what has not.
 * @param {TrashItem[]} items
 */
export async function deleteForGood(items) {
  const ids = items.map(({ id }) => id);
  /** @type {import('./types.js').Deletion} */
  const deletion = await post('/trash/delete', ids).finally(announceChange);
  const { n_deleted, errors, still_needed_by, unreached } = deletion;

  const [first] = items;
  const isOne = first && items.length === 1 && n_deleted > 0 && !errors.length;
  const sentences = [
    `Deleted ${isOne ? `“${namesOf(first).name}”` : counted(n_deleted, 'item', 'items')}.`,
    listed('Not deleted', errors),
    endedLinks([deletion]),
    listed('Some of the content stays, because it is still needed by', still_needed_by),
    listed('These peers may still have the content', unreached),
  ];
  return sentences.filter(Boolean).join(' ');
}

/**
 * Returns a sentence that names the first texts, or an empty string if there are none.
 * @param {string} start
 * @param {string[]} texts
 */
export function listed(start, texts) {
  const more = texts.length > MAX_NAMED ? `; and ${number(texts.length - MAX_NAMED)} more` : '';
  return texts.length ? `${start}: ${texts.slice(0, MAX_NAMED).join('; ')}${more}.` : '';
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
