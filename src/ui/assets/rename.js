// @ts-check
// The dialogs that give a name to a new folder, or to an existing item.

import { request } from './api.js';
import { el, field, formDialog } from './dom.js';
import {
  changeFolder,
  confirmChange,
  folderName,
  folderOf,
  followMove,
  publishAs,
} from './folders.js';
import {
  ancestorsOf,
  announceChange,
  folderPath,
  hrefOf,
  isAtTop,
  latestVersion,
} from './items.js';
import { hasEntry } from './sources.js';

/** @typedef {import('./items.js').Item} Item */

const NAME_RULE =
  'A folder at the top has lower-case letters, digits, dots and dashes in its name.';

/**
 * Shows a dialog with one field for a name, and calls `save` with a name that is free.
 * @param {{ title: string, text?: string, verb: string, name: string, isTopFolder: boolean }} form
 * @param {Item | null} parent
 * @param {AbortSignal} signal
 * @param {(name: string) => Promise<void>} save
 */
function askForName(form, parent, signal, save) {
  const input = el('input', {
    name: 'name',
    value: form.name,
    required: true,
    autocomplete: 'off',
  });
  const hint = el('p', { class: 'soft', role: 'status' });
  const chosen = () => (form.isTopFolder ? folderName(input.value) : input.value.trim());
  input.addEventListener('input', () => {
    const isChanged = chosen() !== '' && chosen() !== input.value.trim();
    hint.textContent = isChanged ? `It will be called “${chosen()}”. ${NAME_RULE}` : '';
  });

  // Typing replaces the name, but not its extension.
  const stemLength = form.name.lastIndexOf('.') > 0 ? form.name.lastIndexOf('.') : form.name.length;
  input.setSelectionRange(0, stemLength);

  const fields = [field('Name', input), hint];
  return formDialog(form.title, form.text ?? '', form.verb, fields, async () => {
    const name = chosen();
    if (name && name === form.name) return;
    if (!name && form.isTopFolder) throw new Error(NAME_RULE);
    if (/^\.{0,2}$/.test(name) || (parent && name.includes('/'))) {
      throw new Error(`“${input.value}” cannot be a name. It must have letters, and no slash.`);
    }
    if (await hasEntry(parent, name, signal)) throw new Error(`“${name}” exists here already.`);

    await save(name);
  });
}

/**
 * @param {Item | null} parent
 * @param {AbortSignal} signal
 */
export async function createFolder(parent, signal) {
  if (parent && !(await confirmChange(parent.top))) return;

  const form = { title: 'New folder', verb: 'Create', name: '', isTopFolder: !parent };
  await askForName(form, parent, signal, async (name) => {
    if (!parent) return changeFolder(name, [{ op: 'mkdir', path: '' }], { expect: '0' });

    const folder = await folderOf(parent.top);
    await changeFolder(folder, [{ op: 'mkdir', path: pathIn(parent, name) }]);
  });
}

/**
 * @param {Item} item
 * @param {AbortSignal} signal
 */
export async function rename(item, signal) {
  const parent = ancestorsOf(item).at(-1) ?? null;
  if (parent && !(await confirmChange(item.top))) return;

  const published = isAtTop(item) ? item.top.published : undefined;
  const form = {
    title: 'Rename',
    text: published && 'Under a new name, its versions start anew. Its links and its site end.',
    verb: 'Rename',
    name: item.name,
    isTopFolder: Boolean(published),
  };
  await askForName(form, parent, signal, (name) => {
    if (parent) return renameEntry(item, parent, name);
    return published ? renameFolder(published, name) : renamePins(item, name);
  });
}

/**
 * @param {Item} item
 * @param {Item} parent
 * @param {string} name
 */
async function renameEntry(item, parent, name) {
  const folder = await folderOf(item.top);
  await changeFolder(folder, [{ op: 'move', from: folderPath(item), to: pathIn(parent, name) }]);
  followMove(hrefOf(item), `${hrefOf(parent)}/${encodeURIComponent(name)}`);
}

/**
 * @param {import('./types.js').PublishedName} published
 * @param {string} name
 */
async function renameFolder(published, name) {
  // The dialog may have been open for long, and the old name must not go with unseen changes.
  const response = await request('GET', `/names/${published.name}`);
  const version = latestVersion(await response.json());
  if (!version) throw new Error(`“${published.name}” has no version.`);

  await publishAs(name, version, Boolean(published.latest));
  followMove(`#/files/${published.name}`, `#/files/${name}`);
  await request('DELETE', `/names/${published.name}`);
  announceChange();
}

/**
 * Renames a pin and its earlier versions.
 * @param {Item} item
 * @param {string} name
 */
async function renamePins({ top }, name) {
  const cids = [top.cid, ...top.earlier.map(({ cid }) => cid)];
  for (const cid of cids) await request('PATCH', `/pins/${cid}?${new URLSearchParams({ name })}`);
  announceChange();
}

/**
 * @param {Item} parent
 * @param {string} name
 */
export function pathIn(parent, name) {
  return isAtTop(parent) ? name : `${folderPath(parent)}/${name}`;
}
