// @ts-check
// Dragging in the file browser. Files from the user's disk and rows of the list go where they are dropped.

import { may, siteHosts } from './about.js';
import { errorText, note } from './dom.js';
import { confirmChange, ensureFolders } from './folders.js';
import { isDirectory, keyOf, mayChange } from './items.js';
import { mayMove, move } from './move.js';
import { encodeName } from './paths.js';
import { isPrivate } from './privacy.js';
import { publishedNames } from './sources.js';
import { upload, uploadToFolder } from './upload.js';
import { acceptDrops } from './upload-controls.js';

/** @typedef {import('./items.js').Item} Item */
/** @typedef {import('./upload.js').Selection} Selection */

/**
 * @typedef {object} Places
 * @property {HTMLElement} page Stands for the open directory.
 * @property {(node: HTMLElement) => Item | null | undefined} at Returns the item of an element with
 *   `data-key`, or of the page. Null is the top list.
 * @property {() => Item[]} selection
 */

/** The type of the data with which rows are dragged. */
const ROWS = 'application/x-cluster-rows';

/**
 * Returns whether the user may upload into a directory, or to the top if it is null.
 * @param {Item | null | undefined} place
 */
export function mayUpload(place) {
  return place === null ? may('add') : Boolean(place && isDirectory(place) && mayChange(place));
}

/**
 * Returns whether an upload includes hidden files. As with `put`, it does if no stranger can read them.
 * @param {Item | null | undefined} place
 */
export function takesHidden(place) {
  return isPrivate() && siteHosts().every(({ name }) => name !== place?.top.published?.name);
}

/**
 * @param {Selection} selection
 * @param {Item | null | undefined} place
 */
export async function uploadInto(selection, place) {
  try {
    if (place === undefined || !mayUpload(place)) {
      const advice = may('add') ? ' Upload it to the top of Files instead.' : '';
      note(`Nothing was uploaded, because you cannot change this folder.${advice}`);
    } else if (!place) {
      await uploadToTop(selection);
    } else if (await confirmChange(place.top)) {
      await ensureFolders([place]);
      uploadToFolder(selection, keyOf(place));
    }
  } catch (error) {
    note(`Nothing was uploaded. ${errorText(error)}`);
  }
}

/**
 * Uploads files as pins. A directory with the name of a folder makes that folder's next version.
 * @param {Selection} selection
 */
async function uploadToTop(selection) {
  /** @param {string} path */
  const directoryOf = (path) => path.slice(0, Math.max(path.indexOf('/'), 0)).normalize();
  const hasDirectory = selection.items.some(({ path }) => directoryOf(path));
  const names = hasDirectory && may('write') ? await publishedNames() : [];

  let { items, hidden } = selection;
  for (const { name: exactName, latest } of names) {
    const name = exactName.normalize();
    const inside = items.filter(({ path }) => directoryOf(path) === name);
    if (!latest || !inside.length) continue;

    /** @param {string} path */
    const below = (path) => path.slice(path.indexOf('/') + 1);
    const part = {
      items: inside.map(({ path, file }) => ({ path: below(path), file })),
      hidden: hidden.filter((path) => directoryOf(path) === name).map(below),
    };
    uploadToFolder(part, encodeName(exactName));
    items = items.filter(({ path }) => directoryOf(path) !== name);
    hidden = hidden.filter((path) => directoryOf(path) !== name);
  }

  const isAllQueued = !items.length && selection.items.length > 0;
  if (!isAllQueued) upload({ items, hidden }, '', false);
}

/**
 * @param {Places} places
 * @param {AbortSignal} signal
 */
export function acceptDrags(places, signal) {
  /** @param {EventTarget | null} target */
  const zoneAt = (target) => {
    const node = keyedElement(target);
    return node && mayUpload(places.at(node)) ? node : places.page;
  };
  acceptDrops(
    zoneAt,
    (selection, zone) => uploadInto(selection, places.at(zone)),
    signal,
    (zone) => takesHidden(places.at(zone)),
  );
  acceptRows(places, signal);
}

/**
 * @param {Places} places
 * @param {AbortSignal} signal
 */
function acceptRows(places, signal) {
  /** @type {Item[]} */
  let dragged = [];
  /** @type {HTMLElement | null} */
  let marked = null;

  /** @param {HTMLElement | null} node */
  const mark = (node) => {
    marked?.classList.remove('over');
    marked = node;
    marked?.classList.add('over');
  };

  /** @param {DragEvent} event */
  const start = ({ target, dataTransfer }) => {
    const node = target instanceof HTMLTableRowElement ? target : null;
    const item = node && places.at(node);
    if (!item) return;

    const selection = places.selection();
    dragged = selection.some((one) => keyOf(one) === keyOf(item)) ? selection : [item];
    dataTransfer?.setData(ROWS, keyOf(item));
  };

  /** @param {DragEvent} event */
  const over = ({ target, dataTransfer }) => {
    if (!dataTransfer?.types.includes(ROWS)) return;

    const node = keyedElement(target);
    const place = node ? places.at(node) : undefined;
    mark(place !== undefined && dragged.length && mayMove(dragged, place) ? node : null);
    dataTransfer.dropEffect = marked ? 'move' : 'none';
  };

  /** @param {DragEvent} event */
  const drop = async (event) => {
    over(event);
    const place = marked ? places.at(marked) : undefined;
    mark(null);
    if (!place) return;

    const message = await move(dragged, place).catch(errorText);
    if (message) note(message);
  };

  document.addEventListener('dragstart', start, { signal });
  document.addEventListener('dragover', over, { signal });
  document.addEventListener('drop', drop, { signal });
  document.addEventListener('dragend', () => mark(null), { signal });
}

/** @param {EventTarget | null} target */
function keyedElement(target) {
  const node = target instanceof Element ? target.closest('[data-key]') : null;
  return node instanceof HTMLElement ? node : null;
}
