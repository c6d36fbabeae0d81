// @ts-check
// Moves items into a folder or to the top, and the dialog that chooses where.

import { request } from './api.js';
import { unpinByName } from './claims.js';
import { counted, el, errorText, fill, formDialog, named, sure } from './dom.js';
import { filesOf, labelOf } from './file-info.js';
import { changeFolder, confirmChange, folderOf, unpinMoved } from './folders.js';
import { icon } from './icons.js';
import {
  ancestorsOf,
  announceChange,
  folderPath,
  isAtTop,
  isDirectory,
  isOurs,
  keyOf,
  mayChange,
} from './items.js';
import { byTop, leave, nameOfAll } from './remove.js';
import { pathIn } from './rename.js';
import { activeLinks } from './share.js';
import { directoryPages, findItem, hasEntry, Listing, topPages } from './sources.js';

/** @typedef {import('./items.js').Item} Item */

/** Number of pages in which the dialog looks for folders. */
const DIALOG_PAGES = 10;

/**
 * Returns whether items can go into a directory, or to the top if it is null.
 * @param {Item[]} items
 * @param {Item | null} target
 */
export function mayMove(items, target) {
  const isThere = items.some((item) => keyOf(ancestorsOf(item).at(-1)) === keyOf(target));
  return !isThere && items.every(mayChange) && (!target || mayEnter(items, target));
}

/**
 * @param {Item[]} items
 * @param {Item} target
 */
function mayEnter(items, target) {
  const isInside = items.some((item) => `${keyOf(target)}/`.startsWith(`${keyOf(item)}/`));
  return isDirectory(target) && mayChange(target) && !isInside;
}

/**
 * Asks where items should go, and moves them there.
 * @param {Item[]} items
 * @param {AbortSignal} signal
 */
export async function chooseAndMove(items, signal) {
  const [first] = items;
  let target = (first && ancestorsOf(first).at(-1)) ?? null;
  const crumbs = el('p', { class: 'places', tabindex: -1 });
  const list = el('ul', { class: 'plain chooser' });

  /** @param {Item | null} place */
  const placeButton = (place) =>
    el(
      'button',
      { type: 'button', onclick: () => show(place).then(() => crumbs.focus()) },
      place ? named(place.name) : 'Files',
    );

  /** @param {Item | null} place */
  async function show(place) {
    target = place;
    const places = place ? [null, ...ancestorsOf(place), place] : [null];
    crumbs.replaceChildren(...places.map(placeButton));
    fill(list, el('li', { class: 'soft' }, 'Reading'));

    try {
      const folders = (await foldersIn(place, signal)).filter((one) => mayEnter(items, one));
      if (target !== place) return;
      const rows = folders.map((one) => el('li', {}, icon(one.kind, ''), placeButton(one)));
      fill(list, rows.length ? rows : el('li', { class: 'soft' }, 'There are no folders here.'));
    } catch (error) {
      fill(list, el('li', { class: 'reason' }, errorText(error)));
    }
  }

  show(target);
  const title = `Move ${nameOfAll(items)}`;
  const isChosen = await formDialog(title, '', 'Move here', [crumbs, list], async () => {
    if (!mayMove(items, target)) throw new Error('It is here already. Open another folder.');
    return 'chosen';
  });
  if (isChosen) return move(items, target, signal);
}

/**
 * @param {Item | null} place
 * @param {AbortSignal} signal
 */
async function foldersIn(place, signal) {
  const listing = new Listing(place ? directoryPages(place, signal) : topPages('', '', signal));
  await listing.readUpTo(DIALOG_PAGES);
  return listing.items.filter(isDirectory).sort((a, b) => a.name.localeCompare(b.name));
}

/**
 * Moves items into a directory, or to the top if it is null. Nothing is overwritten.
 * @param {Item[]} items
 * @param {Item | null} target
 * @param {AbortSignal} signal
 */
export async function move(items, target, signal) {
  await refuseCollisions(items, target, signal);
  if (!(await confirmMove(items, target))) return;

  const groups = byTop(items);
  const sameFolder = target && groups.get(target.top.id);
  if (target) await folderOf(target.top);

  for (const group of groups.values()) {
    if (target && group === sameFolder) await moveWithin(group, target);
    else await moveOut(group, target, signal);
  }
  return `Moved ${nameOfAll(items)} to “${target?.name ?? 'Files'}”.`;
}

/**
 * @param {Item[]} items
 * @param {Item | null} target
 * @param {AbortSignal} signal
 */
async function refuseCollisions(items, target, signal) {
  // The target's row may show an older version of its folder.
  const present = target && (await findItem(keyOf(target).split('/'), '', signal));
  const names = new Set();
  for (const item of items) {
    const name = exactName(item);
    if (names.has(name) || (await hasEntry(present, name, signal))) {
      throw new Error(`Nothing was moved, because “${item.name}” exists there already.`);
    }
    names.add(name);
  }
}

/**
 * @param {Item[]} items
 * @param {Item | null} target
 */
async function confirmMove(items, target) {
  const changed = [...items.filter((item) => !isAtTop(item)), ...(target ? [target] : [])];
  for (const [first] of byTop(changed).values()) {
    if (first && !(await confirmChange(first.top))) return false;
  }

  const tops = items.filter(isAtTop).map(({ top }) => top);
  const links = tops.length ? await activeLinks() : [];
  const nLinks = links.filter(({ share }) => tops.some(({ id }) => share?.startsWith(id))).length;
  const effects = [
    tops.some((top) => top.published) && 'Its versions, its links and its site end.',
    tops.some((top) => top.earlier.length) && 'Earlier versions go to the trash.',
    tops.some(({ pin }) => pin && !pin.expire_at.startsWith('0001-')) && 'It no longer expires.',
    nLinks > 0 && `This ends ${counted(nLinks, 'share link', 'share links')}.`,
  ].filter(Boolean);
  return !effects.length || sure(`Move ${nameOfAll(items)}?`, effects.join(' '), 'Move');
}

/**
 * @param {Item[]} items
 * @param {Item} target
 */
async function moveWithin(items, target) {
  const changes = items.map((item) => ({
    op: 'move',
    from: folderPath(item),
    to: pathIn(target, exactName(item)),
  }));
  await changeFolder(target.top.id, changes);
  for (const item of items) leave({ ...item, top: target.top });
}

/**
 * Moves items that have one top. Their source goes only when the target has them.
 * @param {Item[]} items
 * @param {Item | null} target
 * @param {AbortSignal} signal
 */
async function moveOut(items, target, signal) {
  const [first] = items;
  if (!first) return;

  if (target) {
    const links = items.map((item) => ({
      op: 'link',
      cid: item.cid,
      to: pathIn(target, exactName(item)),
    }));
    await changeFolder(target.top.id, links);
  } else {
    await pinAtTop(items, signal);
  }

  for (const item of items) leave(item);
  if (isAtTop(first)) return removeMovedTop(first.top);

  const removals = items.map((item) => ({
    op: 'remove',
    path: folderPath(item),
    recursive: true,
    expect: item.cid,
  }));
  await changeFolder(await folderOf(first.top), removals);
}

/**
 * @param {Item[]} items
 * @param {AbortSignal} signal
 */
async function pinAtTop(items, signal) {
  const cids = items.map(({ cid }) => cid);
  const twin = [...(await filesOf(cids, signal)).values()].find(isOurs);
  if (twin || new Set(cids).size < cids.length) {
    const which = twin ? `“${labelOf(twin) || twin.cid}” has` : 'two of them have';
    throw new Error(`At the top, each content has one name, and ${which} the same content.`);
  }

  for (const item of items) {
    await request('POST', `/pins/${item.cid}?${new URLSearchParams({ name: exactName(item) })}`);
  }
}

/** @param {import('./items.js').Top} top */
async function removeMovedTop(top) {
  if (top.published) await request('DELETE', `/names/${top.id}`);
  else await unpinMoved(top.cid, top.pin);

  for (const pin of top.earlier) await unpinByName(pin.cid, pin);
  announceChange();
}

/**
 * Returns the name that an item has in a folder. That of a pin is free text.
 * @param {Item} item
 */
function exactName(item) {
  if (isAtTop(item)) return item.name.replaceAll('/', '_');
  return decodeURIComponent(item.segments.at(-1) ?? '');
}
