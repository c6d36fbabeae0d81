// @ts-check
// Sends changes to folders. A pinned directory becomes a folder when it is first changed.

import { hasScope } from './about.js';
import { Refused, request } from './api.js';
import { unpinByName, visibleMetadata } from './claims.js';
import { sure } from './dom.js';
import { announceChange } from './items.js';
import { activeLinks } from './share.js';
import { publishedNames } from './sources.js';

/** @typedef {import('./items.js').Top} Top */
/** @typedef {Record<string, string | boolean>} Change One step, as the REST API takes it. */

/** Maximum number of changes in one request. */
const MAX_CHANGES = 1000;

/** Maximum length of a folder's name, with room for a number that makes it unique. */
const MAX_NAME_LENGTH = 58;

/**
 * Reduces a name to the characters that the names of folders and tokens may have.
 * @param {string} name
 */
export function plainName(name) {
  const unaccented = name.replaceAll('ß', 'ss').normalize('NFD').replace(/\p{M}/gu, '');
  const dashed = unaccented.replace(/[^\w.-]+/g, '-');
  return dashed.replace(/^[._-]+|-+$/g, '').slice(0, MAX_NAME_LENGTH);
}

/** @param {string} name */
export function folderName(name) {
  return plainName(name).toLowerCase();
}

/**
 * Applies changes to a folder.
 * @param {string} name
 * @param {Change[]} changes
 * @param {Record<string, string>} [options]
 */
export async function changeFolder(name, changes, options = {}) {
  const route = `/names/${name}/changes?${new URLSearchParams(options)}`;
  try {
    for (let start = 0; start < changes.length; start += MAX_CHANGES) {
      const body = JSON.stringify(changes.slice(start, start + MAX_CHANGES));
      await request('POST', route, undefined, { 'Content-Type': 'application/json' }, body);
    }
  } finally {
    announceChange();
  }
}

/**
 * Returns the name that a pinned directory gets as a folder.
 * @param {Top} top
 */
async function freeName(top) {
  const taken = new Set((await publishedNames()).map(({ name }) => name));
  const base = folderName(top.name) || 'folder';
  let name = base;
  for (let n = 2; taken.has(name); n += 1) name = `${base}-${n}`;
  return name;
}

/**
 * Asks before the first change of a pinned directory, if it would lose something as a folder.
 * @param {Top} top
 * @returns {Promise<boolean>} Whether it may be changed.
 */
export async function confirmChange(top) {
  const { pin } = top;
  if (!pin) return true;

  const name = await freeName(top);
  const links = await activeLinks();
  const effects = [
    name !== top.name && `It will be called “${name}”.`,
    !pin.expire_at.startsWith('0001-') && 'It will no longer expire.',
    visibleMetadata(pin.metadata).length > 0 && 'It loses its metadata.',
    links.some(({ share }) => share?.startsWith(pin.cid)) && 'Its share links end.',
    top.earlier.length > 0 && 'Its earlier uploads stay in the list.',
  ].filter(Boolean);
  if (!effects.length) return true;

  const text = `This upload becomes a folder that keeps versions. ${effects.join(' ')}`;
  return sure(`Change “${top.name}”?`, text, 'Continue', [], 'primary');
}

/**
 * Returns the name of the folder to which the changes of a top go.
 * @param {Top} top It becomes a folder if it is a pin.
 */
export async function folderOf(top) {
  const { pin } = top;
  if (!pin) return top.id;

  const name = await freeName(top);
  await publishAs(name, pin, true);

  followMove(`#/files/${top.id}`, `#/files/${name}`);
  top.id = name;
  top.pin = undefined;
  await unpinMoved(pin.cid, pin);
  return name;
}

/**
 * Publishes stored content under a new name, with its number of copies.
 * @param {string} name
 * @param {import('./types.js').Pin | import('./types.js').NameVersion} source
 * @param {boolean} isFolder A folder keeps its versions by age, and a site only its last five.
 */
export async function publishAs(name, source, isFolder) {
  const query = new URLSearchParams({ cid: source.cid, ...replicationOf(source) });
  await request('POST', `/names/${name}?${query}`);
  if (isFolder) await configureFolder(name, { keep: '0' });
}

/**
 * Changes the settings of a folder, and none of its entries.
 * @param {string} name
 * @param {Record<string, string>} options
 */
export function configureFolder(name, options) {
  return changeFolder(name, [{ op: 'mkdir', path: '', may_exist: true }], options);
}

/** @param {{ replication_factor_min: number, replication_factor_max: number }} source */
export function replicationOf(source) {
  return {
    'replication-min': String(source.replication_factor_min),
    'replication-max': String(source.replication_factor_max),
  };
}

/**
 * Removes the user's pin of content that a folder has taken over.
 * @param {string} cid
 * @param {import('./types.js').FilePin | undefined} pin
 */
export async function unpinMoved(cid, pin) {
  const isUnpinned = await unpinByName(cid, pin);
  announceChange();
  if (!isUnpinned || !hasScope('admin')) return;

  // The peer refuses this while a member is offline. The trash then lists the pin, which is harmless.
  request('DELETE', `/removed/${cid}`).catch((error) => {
    if (!(error instanceof Refused)) throw error;
  });
}

/**
 * Keeps the address on an item that has moved, or on what is inside it.
 * @param {string} from
 * @param {string} to
 */
export function followMove(from, to) {
  const rest = restOfAddress(from);
  if (rest !== null) location.replace(to + rest);
}

/**
 * Returns what follows `start` in the address, or null if the address is not at or below it.
 * @param {string} start
 */
export function restOfAddress(start) {
  const rest = location.hash.slice(start.length);
  return location.hash.startsWith(start) && /^($|[/?])/.test(rest) ? rest : null;
}
