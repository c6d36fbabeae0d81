// @ts-check
// Moves items into a folder, and the dialog that chooses where.

import { unpinByName } from './claims.js';
import { counted, el, errorText, fill, formDialog, named, sure } from './dom.js';
import { changeTree, confirmChange, endedLinks, ensureFolders, pinMove } from './folders.js';
import { icon } from './icons.js';
import {
  ancestorsOf,
  announceChange,
  isAtTop,
  isDirectory,
  isMovable,
  keyOf,
  mayChange,
  pathIn,
  treePath,
} from './items.js';
import { byTop, leave, nameOfAll } from './remove.js';
import { activeLinks } from './share.js';
import { directoryPages, Listing, topPages } from './sources.js';

/** @typedef {import('./items.js').Item} Item */

/** Number of pages in which the dialog looks for folders. */
const DIALOG_PAGES = 10;

/**
 * Returns whether items can go into a directory. Null is the top, which takes nothing.
 * @param {Item[]} items
 * @param {Item | null} target
 */
export function mayMove(items, target) {
  const isThere = items.some((item) => keyOf(ancestorsOf(item).at(-1)) === keyOf(target));
  return target !== null && !isThere && items.every(isMovable) && mayEnter(items, target);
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
    if (!target) throw new Error('Open the folder that it should go into.');
    if (!mayMove(items, target)) throw new Error('It is here already. Open another folder.');
    return 'chosen';
  });
  if (isChosen && target) return move(items, target);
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
 * Moves items into a directory. Nothing is overwritten.
 * @param {Item[]} items
 * @param {Item} target
 */
export async function move(items, target) {
  const inFolders = [...items.filter((item) => !isAtTop(item)), target];
  if (!(await confirmMove(items, inFolders))) return;

  await ensureFolders(inFolders);
  const moved = [...byTop(items).values()].flat();
  const changed = await changeTree(moved.flatMap((item) => moveOf(item, target)));

  for (const item of moved) leave(item);
  const earlier = moved.filter(isAtTop).flatMap(({ top }) => top.earlier);
  for (const pin of earlier) await unpinByName(pin.cid, pin);
  if (earlier.length) announceChange();

  return `Moved ${nameOfAll(items)} to “${target.name}”. ${endedLinks([changed])}`;
}

/**
 * @param {Item} item
 * @param {Item} target
 * @returns {import('./folders.js').Change[]}
 */
function moveOf(item, target) {
  // The name of a pin is free text.
  const { pin } = item.top;
  if (pin) return pinMove(pin, pathIn(target, item.name.replaceAll('/', '_')));

  return [{ op: 'move', from: treePath(item), to: `${treePath(target)}/` }];
}

/**
 * @param {Item[]} items
 * @param {Item[]} inFolders The items whose tops will change.
 */
async function confirmMove(items, inFolders) {
  for (const [first] of byTop(inFolders).values()) {
    if (first && !(await confirmChange(first.top))) return false;
  }

  const tops = items.filter(isAtTop).map(({ top }) => top);
  const links = tops.length ? await activeLinks() : [];
  const nLinks = links.filter(({ share }) => tops.some(({ id }) => share?.startsWith(id))).length;
  const effects = [
    tops.some((top) => top.earlier.length) && 'Earlier versions go to the trash.',
    tops.some(({ pin }) => pin && !pin.expire_at.startsWith('0001-')) && 'It no longer expires.',
    nLinks > 0 && `This ends ${counted(nLinks, 'share link', 'share links')}.`,
  ].filter(Boolean);
  return !effects.length || sure(`Move ${nameOfAll(items)}?`, effects.join(' '), 'Move');
}
