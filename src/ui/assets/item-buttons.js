// @ts-check
// The buttons that act on items. A row, the selection, the panel and the viewer all take theirs from here.

import { action, el } from './dom.js';
import { download } from './download.js';
import { actionIcon } from './icons.js';
import { isDirectory, isMovable, mayChange, mayDownload, mayRemove, mayShare } from './items.js';
import { chooseAndMove } from './move.js';
import { remove } from './remove.js';
import { rename } from './rename.js';
import { share } from './share.js';

/** @typedef {import('./items.js').Item} Item */

/**
 * @typedef {object} Action
 * @property {(item: Item) => boolean} isAllowed
 * @property {(items: Item[], signal: AbortSignal) => ReturnType<Parameters<typeof action>[2]>} run
 */

/** @type {Record<string, Action>} */
const ACTIONS = {
  Download: { isAllowed: mayDownload, run: download },
  Share: { isAllowed: mayShare, run: async ([item]) => item && share(item) },
  Rename: { isAllowed: mayChange, run: async ([item], signal) => item && rename(item, signal) },
  Move: { isAllowed: isMovable, run: chooseAndMove },
  Remove: { isAllowed: mayRemove, run: remove },
};

export const ALL_VERBS = Object.keys(ACTIONS);

/**
 * Renders the buttons of the actions that are allowed for all items.
 * @param {string[]} verbs
 * @param {() => Item[]} currentItems A button outlasts a redraw, so it asks for them when pressed.
 * @param {AbortSignal} signal
 */
export function itemButtons(verbs, currentItems, signal) {
  const items = currentItems();
  return verbs.flatMap((verb) => {
    const found = ACTIONS[verb];
    if (!found || !items.every(found.isAllowed)) return [];

    const isZip = verb === 'Download' && (items.length > 1 || items.some(isDirectory));
    const button = action('', null, () => found.run(currentItems(), signal));
    button.title = verb;
    button.append(actionIcon(verb), el('span', {}, isZip ? 'Download ZIP' : verb));
    return [button];
  });
}

/**
 * Renders a button or a link that shows only an icon.
 * @param {'button' | 'a'} tag
 * @param {string} title It also chooses the icon.
 * @param {Record<string, unknown>} attributes
 */
export function iconControl(tag, title, attributes) {
  const all = { class: 'button quiet', title, 'aria-label': title, ...attributes };
  return el(tag, all, actionIcon(title));
}
