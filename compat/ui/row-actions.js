// @ts-check
// The buttons in a row of the list of files.

import { may, mayUnpin } from './about.js';
import { downloadPin } from './content.js';
import { action, el } from './dom.js';
import { removePins, renamePin } from './edit.js';
import { labelOf } from './file-info.js';
import { actionIcon } from './icons.js';
import { share } from './share.js';

/**
 * @param {import('./listing.js').Row} row
 * @param {AbortSignal} signal
 * @param {() => unknown} reload Loads the list again.
 */
export function rowActions(row, signal, reload) {
  const { cid } = row;
  const name = labelOf(row);
  /** @param {string} verb @param {() => Promise<string | void>} work @param {(() => unknown) | null} after */
  const button = (verb, work, after) => {
    const node = action('', after, work, 'plain');
    node.title = verb;
    node.ariaLabel = `${verb} ${name || cid}`;
    node.append(actionIcon(verb));
    return node;
  };

  // A button survives a redraw only while its label, and so the name, stays the same.
  return el('div', { class: 'row-actions' },
    button('Download', () => downloadPin(cid, name, row.file?.name), null),
    may('admin') && button('Share', () => share(cid, name), null),
    may('write') && button('Rename', () => renamePin(cid, name), reload),
    mayUnpin() && button('Remove', () => removePins([{ cid, name }], signal).then(() => {}), reload));
}
