// @ts-check
// The dialogs that give a name to a new folder, or to an existing item.

import { request } from './api.js';
import { el, field, formDialog } from './dom.js';
import { changeTree, confirmChange, ensureFolders, followMove } from './folders.js';
import { ancestorsOf, announceChange, hrefOf, pathIn, treePath } from './items.js';
import { encodeName } from './paths.js';
import { hasEntry } from './sources.js';

/** @typedef {import('./items.js').Item} Item */

/**
 * Shows a dialog with one field for a name, and calls `save` with a name that is free.
 * @param {{ title: string, verb: string, name: string, isPin: boolean }} form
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

  // Typing replaces the name, but not its extension.
  const stemLength = form.name.lastIndexOf('.') > 0 ? form.name.lastIndexOf('.') : form.name.length;
  input.setSelectionRange(0, stemLength);

  return formDialog(form.title, '', form.verb, [field('Name', input)], async () => {
    const name = input.value.trim();
    if (name && name === form.name) return;
    if (/^\.{0,2}$/.test(name) || (!form.isPin && name.includes('/'))) {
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

  const form = { title: 'New folder', verb: 'Create', name: '', isPin: false };
  await askForName(form, parent, signal, async (name) => {
    if (parent) await ensureFolders([parent]);
    await changeTree([{ op: 'mkdir', path: pathIn(parent, name) }]);
  });
}

/**
 * @param {Item} item
 * @param {AbortSignal} signal
 */
export async function rename(item, signal) {
  const parent = ancestorsOf(item).at(-1) ?? null;
  if (parent && !(await confirmChange(item.top))) return;

  const isPin = !parent && !item.top.published;
  const form = { title: 'Rename', verb: 'Rename', name: item.name, isPin };
  await askForName(form, parent, signal, (name) =>
    isPin ? renamePins(item, name) : renamePath(item, parent, name),
  );
}

/**
 * @param {Item} item
 * @param {Item | null} parent
 * @param {string} name
 */
async function renamePath(item, parent, name) {
  await ensureFolders([item]);
  const to = pathIn(parent, name);

  // If a directory has got that name meanwhile, the item would move into it.
  const conditions = parent ? [{ op: 'require', path: to, cids: [] }] : [];
  await changeTree([...conditions, { op: 'move', from: treePath(item), to }]);
  followMove(hrefOf(item), `${hrefOf(parent)}/${encodeName(name)}`);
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
