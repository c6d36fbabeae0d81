// @ts-check
// Sends changes to the tree of files. A pinned directory becomes a folder when it is first changed.

import { post } from './api.js';
import { removableName, visibleMetadata } from './claims.js';
import { counted, sure } from './dom.js';
import { announceChange, ownersLabel } from './items.js';
import { encodeName } from './paths.js';
import { activeLinks } from './share.js';
import { publishedNames } from './sources.js';

/** @typedef {import('./items.js').Top} Top */
/** @typedef {import('./types.js').ChangedTree} ChangedTree */
/** @typedef {import('./types.js').FilePin} FilePin */
/** @typedef {Record<string, string | string[] | boolean>} Change One step, as the REST API takes it. */

/**
 * @param {Change[]} changes
 * @param {Record<string, string>} [options]
 * @returns {Promise<ChangedTree>}
 */
export async function changeTree(changes, options = {}) {
  try {
    return await post(`/tree/changes?${new URLSearchParams(options)}`, changes);
  } finally {
    announceChange();
  }
}

/**
 * Returns a sentence about the links that changes have ended, or an empty string.
 * @param {{ ended_links?: string[], folders?: ChangedTree['folders'] }[]} results
 */
export function endedLinks(results) {
  const parts = results.flatMap((result) => [result, ...(result.folders ?? [])]);
  const { size } = new Set(parts.flatMap((part) => part.ended_links ?? []));
  return size ? `This has ended ${counted(size, 'share link', 'share links')}.` : '';
}

/**
 * Returns the changes that move a pin to a path, which must be free.
 * @param {FilePin} pin
 * @param {string} to
 * @returns {Change[]}
 */
export function pinMove(pin, to) {
  return [
    { op: 'require', path: to, cids: [] },
    { op: 'move_pin', cid: pin.cid, name: removableName(pin), to },
  ];
}

/**
 * Returns the name that a pinned directory gets as a folder.
 * @param {FilePin} pin
 * @param {FilePin[]} earlier Its earlier uploads keep their name, which no folder may then have.
 */
async function freeName(pin, earlier) {
  const taken = new Set((await publishedNames()).map(({ name }) => name.normalize()));
  const base = ownersLabel(pin).trim().replaceAll('/', '_') || 'folder';
  if (earlier.length) taken.add(base.normalize());

  let name = base;
  for (let n = 2; taken.has(name.normalize()); n += 1) name = `${base}-${n}`;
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

  const name = await freeName(pin, top.earlier);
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
 * Turns the pinned directories that hold these items into folders, and updates the items.
 * @param {import('./items.js').Item[]} items
 */
export async function ensureFolders(items) {
  /** @type {Map<string, string>} */
  const ids = new Map();
  for (const { top } of items) {
    if (!top.pin) continue;

    top.id = ids.get(top.cid) ?? (await makeFolder(top.pin, top.earlier));
    top.pin = undefined;
    ids.set(top.cid, top.id);
  }
}

/**
 * Returns the encoded name of the new folder.
 * @param {FilePin} pin
 * @param {FilePin[]} earlier
 */
async function makeFolder(pin, earlier) {
  const name = await freeName(pin, earlier);
  await changeTree(pinMove(pin, name), replicationOf(pin));

  followMove(`#/files/${pin.cid}`, `#/files/${encodeName(name)}`);
  return encodeName(name);
}

/** @param {{ replication_factor_min: number, replication_factor_max: number }} source */
export function replicationOf(source) {
  return {
    'replication-min': String(source.replication_factor_min),
    'replication-max': String(source.replication_factor_max),
  };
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
