// @ts-check
// Removes items after a confirmation, and offers to undo that.

import { isGuest } from './about.js';
import { collect, Refused, request } from './api.js';
import { isKept, removalWarning, unpinByName } from './claims.js';
import { counted, errorText, note, sure } from './dom.js';
import { batches, sharedNames } from './file-info.js';
import { changeTree, confirmChange, endedLinks, ensureFolders, restOfAddress } from './folders.js';
import {
  ancestorsOf,
  announceChange,
  hrefOf,
  isAtTop,
  isOnlyOfGuests,
  keyOf,
  treePath,
} from './items.js';
import { undoRemoval } from './restore.js';

/** @typedef {import('./items.js').Item} Item */

/**
 * What a removal has done so far.
 * @typedef {object} Removed
 * @property {Item[]} items
 * @property {{ cid: string, name: string }[]} pins The pins to restore.
 * @property {import('./types.js').ChangedTree[]} changes The results of removals from the tree.
 */

/** Maximum number of items that a confirmation names. */
const MAX_NAMED = 10;

/** @param {Item[]} items */
export function nameOfAll(items) {
  return items.length === 1 ? `“${items[0]?.name}”` : counted(items.length, 'item', 'items');
}

/**
 * Groups items by the ID of their top. It omits those that are inside another of them.
 * @param {Item[]} items
 */
export function byTop(items) {
  const keys = new Set(items.map(keyOf));
  /** @type {Map<string, Item[]>} */
  const groups = new Map();
  for (const item of items) {
    if (ancestorsOf(item).some((ancestor) => keys.has(keyOf(ancestor)))) continue;

    const group = groups.get(item.top.id) ?? [];
    group.push(item);
    groups.set(item.top.id, group);
  }
  return groups;
}

/**
 * Goes to the directory around an item, if the address is at or inside the item.
 * @param {Item} item
 */
export function leave(item) {
  if (restOfAddress(hrefOf(item)) !== null) location.replace(hrefOf(ancestorsOf(item).at(-1)));
}

/**
 * @param {Item[]} items
 * @param {AbortSignal} signal
 */
export async function remove(items, signal) {
  const groups = [...byTop(items).values()];
  for (const [first] of groups) {
    if (first && !isAtTop(first) && !(await confirmChange(first.top))) return;
  }
  if (!(await sure(`Remove ${nameOfAll(items)}?`, await effects(items, signal), 'Remove'))) return;

  /** @type {Removed} */
  const removed = { items: [], pins: [], changes: [] };
  let failure = '';
  for (const group of groups) {
    try {
      await removeGroup(group, removed);
    } catch (error) {
      failure = errorText(error);
    }
  }
  for (const item of removed.items) leave(item);
  announceChange();
  if (!removed.items.length) throw new Error(failure);

  const sentences = [
    `Removed ${nameOfAll(removed.items)}.`,
    endedLinks(removed.changes),
    failure && `The others failed: ${failure}`,
    await keptContent(removed.items),
  ];
  const ids = removed.changes.flatMap((changed) => changed.removed).filter(Boolean);
  const undo = () => undoRemoval(ids, removed.items.map(treePath), removed.pins);
  const canUndo = ids.length + removed.pins.length > 0;
  note(sentences.filter(Boolean).join(' '), canUndo ? { label: 'Undo', run: undo } : undefined);
}

/**
 * @param {Item[]} group Entries of one folder, or one row of the top list.
 * @param {Removed} removed
 */
async function removeGroup(group, removed) {
  const [first] = group;
  if (!first) return;

  const { top, name } = first;
  if (top.published || !isAtTop(first)) {
    await ensureFolders(group);
    removed.changes.push(await changeTree(group.flatMap(removalOf)));
  } else {
    for (const cid of pinnedCids(first)) {
      if (await unpin(first, cid)) removed.pins.push({ cid, name });
    }
  }
  removed.items.push(...group);
}

/**
 * Returns the changes that remove a folder, or an entry that still has the content that was shown.
 * @param {Item} item
 * @returns {import('./folders.js').Change[]}
 */
function removalOf(item) {
  const path = treePath(item);
  const removal = { op: 'remove', path, recursive: true };
  return isAtTop(item) ? [removal] : [{ op: 'require', path, cids: [item.cid] }, removal];
}

/**
 * Removes one version of a row. Returns false if only its name goes, because the pin has another.
 * @param {Item} item
 * @param {string} cid
 */
async function unpin(item, cid) {
  if (isTakedown(item)) {
    await request('DELETE', `/pins/${encodeURIComponent(cid)}?everyone=true`);
    return true;
  }

  const { earlier, pin } = item.top;
  return unpinByName(cid, earlier.find((version) => version.cid === cid) ?? pin);
}

/**
 * A guest's row goes for everybody. Any other row goes without the same file of a guest.
 * @param {Item} item
 */
function isTakedown({ top }) {
  return !isGuest() && isOnlyOfGuests(top.pin);
}

/**
 * Returns the CIDs that are unpinned to remove an item.
 * @param {Item} item
 */
function pinnedCids(item) {
  const { published, cid, earlier } = item.top;
  return isAtTop(item) && !published ? [cid, ...earlier.map((pin) => pin.cid)] : [];
}

/**
 * Returns the text of the confirmation: what else goes, and whether it can come back.
 * @param {Item[]} items
 * @param {AbortSignal} signal
 */
async function effects(items, signal) {
  const tops = items.filter(isAtTop).map(({ top }) => top);
  const cids = items.flatMap(pinnedCids);
  const spared = items.filter((item) => !isTakedown(item)).flatMap(pinnedCids);
  const others = cids.filter((cid) => !spared.includes(cid));
  const nEarlier = tops.reduce((sum, top) => sum + top.earlier.length, 0);
  const names = items.slice(0, MAX_NAMED).map(({ name }) => `“${name}”`);
  if (items.length > MAX_NAMED) names.push('…');

  const sentences = [
    items.length > 1 && `${names.join(', ')}.`,
    nEarlier > 0 && `This includes ${counted(nEarlier, 'earlier version', 'earlier versions')}.`,
    await sharedFilesWarning(spared, signal),
    !isGuest() && (await removalWarning(spared, true, signal)),
    !isGuest() && (await removalWarning(others, false, signal)),
    cids.length > 0 && 'It goes to the trash, where it is kept while there is room.',
    tops.some((top) => top.published) &&
      'A folder stays in the trash for 30 days, with its history. Its links do not work meanwhile.',
    tops.length < items.length &&
      'It goes to the trash, where it stays as long as the folder keeps its history.',
  ];
  return sentences.filter(Boolean).join(' ');
}

/**
 * Returns a sentence for each pin that several files share.
 * @param {string[]} cids
 * @param {AbortSignal} signal
 */
async function sharedFilesWarning(cids, signal) {
  let warning = '';
  try {
    for (const some of batches(cids)) {
      for (const pin of await collect(`/files?cids=${some}`, signal)) {
        const names = sharedNames(pin).map((name) => `“${name}”`);
        if (!names.length) continue;
        warning += `${names.join(' and ')} have the same content, which stays until its last name is removed. `;
      }
    }
  } catch (error) {
    signal.throwIfAborted();
    const hasNoFileNames = error instanceof Refused && error.code === 404;
    if (hasNoFileNames) return warning;
    warning += `The check for other files with the same content failed (${errorText(error)}). `;
  }
  return warning;
}

/**
 * Says if the content of removed pins stays, because an unpin does not end every claim.
 * @param {Item[]} items
 */
async function keptContent(items) {
  if (isGuest()) return '';

  const unpinned = items.filter(({ top }) => !sharedNames(top.pin).length);
  const kept = await Promise.all(unpinned.flatMap(pinnedCids).map(isKept));
  if (kept.includes(true)) return 'A friend, a folder or the MFS keeps its content.';
  return kept.includes(null) ? 'It is unknown whether somebody else keeps the content.' : '';
}
