// @ts-check
// What the file browser shows: folders and pins at the top, and the entries inside them.

import { isPublisher, may, mayUnpin } from './about.js';
import { short } from './dom.js';
import { labelOf } from './file-info.js';
import { decodePath, encodeName, printable } from './paths.js';

/** @typedef {import('./types.js').Entry} Entry */
/** @typedef {import('./types.js').FilePin} FilePin */
/** @typedef {import('./types.js').PublishedName} PublishedName */

/**
 * A row of the top list. It is a published name, a pin, or else content that is not pinned.
 * @typedef {object} Top
 * @property {string} id The percent-encoded name or the CID, as it stands in the address.
 * @property {string} cid
 * @property {string} name
 * @property {PublishedName} [published]
 * @property {FilePin} [pin]
 * @property {FilePin[]} earlier The older pins with the same name and owners, newest first.
 */

/**
 * A file or a directory.
 * @typedef {object} Item
 * @property {Top} top
 * @property {string[]} segments The percent-encoded names below the top, which need not be UTF-8.
 * @property {string} name
 * @property {string} cid
 * @property {string | null} kind
 * @property {number | null} size
 * @property {string | null} time
 * @property {string} [target] The target of a symbolic link.
 */

const CLAIM_PREFIX = 'pinned-for:';

/** The parties that are people or programs, and not parts of the cluster. */
const OWNER = /^(token|secret|cluster)\/(.+)/;

/** Dispatches `change` when this tab has changed files. */
export const fileChanges = new EventTarget();

export function announceChange() {
  fileChanges.dispatchEvent(new Event('change'));
}

/**
 * Returns the parties that need a pin. A pin without claims belongs to the users.
 * @param {import('./types.js').Pin} pin
 */
export function partiesOf({ metadata }) {
  const keys = Object.keys(metadata ?? {}).filter((key) => key.startsWith(CLAIM_PREFIX));
  return keys.length ? keys.map((key) => key.slice(CLAIM_PREFIX.length)) : ['user'];
}

/**
 * Returns the names of the guests and programs that need a pin.
 * @param {import('./types.js').Pin | undefined} pin
 */
export function ownersOf(pin) {
  const parties = pin ? partiesOf(pin) : [];
  return parties.flatMap((party) => OWNER.exec(party)?.[2] ?? []);
}

/** @param {import('./types.js').Pin | undefined} pin */
export function isOurs(pin) {
  return pin !== undefined && partiesOf(pin).includes('user');
}

/**
 * Returns whether guests need a pin, and neither the users nor a program do.
 * @param {import('./types.js').Pin | undefined} pin
 */
export function isOnlyOfGuests(pin) {
  if (!pin || isOurs(pin)) return false;

  const owners = partiesOf(pin).filter((party) => OWNER.test(party));
  return owners.length > 0 && owners.every((party) => isGuestsClaim(pin, party));
}

/**
 * @param {import('./types.js').Pin} pin
 * @param {string} party
 */
function isGuestsClaim(pin, party) {
  try {
    return JSON.parse(pin.metadata?.[CLAIM_PREFIX + party] ?? '').guest === true;
  } catch {
    // Anybody can write metadata through a Go peer.
    return false;
  }
}

/**
 * Returns whether a pin is somebody's file, and not only a version or another part of the cluster.
 * @param {import('./types.js').Pin | undefined} pin
 */
export function isSomebodysFile(pin) {
  return isOurs(pin) || ownersOf(pin).length > 0;
}

/** @param {PublishedName} published */
export function latestVersion({ latest, current, versions }) {
  return latest ?? current ?? versions[0];
}

/**
 * Returns the name that a pin's owner has given it. The pin itself may show another one if the
 * cluster needs it too.
 * @param {FilePin} pin
 */
export function ownersLabel(pin) {
  const parties = partiesOf(pin);
  const owner = parties.find((party) => OWNER.test(party));
  const hasOnlyOwners = parties.every((party) => OWNER.test(party));
  if (isOurs(pin) || !owner || hasOnlyOwners) return labelOf(pin);

  try {
    return String(JSON.parse(pin.metadata?.[CLAIM_PREFIX + owner] ?? '').name ?? labelOf(pin));
  } catch {
    // Anybody can write metadata through a Go peer.
    return labelOf(pin);
  }
}

/**
 * @param {FilePin} pin
 * @returns {Item}
 */
export function pinItem(pin) {
  const name = ownersLabel(pin).trim() ? ownersLabel(pin) : short(pin.cid);
  return {
    ...bareItem(pin.cid, name),
    top: { id: pin.cid, cid: pin.cid, name, pin, earlier: [] },
    kind: pin.file?.kind ?? null,
    size: pin.file?.size ?? null,
    time: pin.timestamp,
  };
}

/**
 * @param {PublishedName} published
 * @param {import('./types.js').NameVersion} version
 * @param {FilePin | undefined} pin The pin of that version.
 * @returns {Item}
 */
export function nameItem(published, version, pin) {
  const name = printable(published.name);
  return {
    ...bareItem(version.cid, name),
    top: { id: encodeName(published.name), cid: version.cid, name, published, earlier: [] },
    kind: pin?.file.kind ?? 'directory',
    size: pin?.file.size ?? null,
    time: version.published_at,
  };
}

/**
 * Returns an item of which only the CID and a name are known.
 * @param {string} cid
 * @param {string} name
 * @returns {Item}
 */
export function bareItem(cid, name) {
  const top = { id: cid, cid, name, earlier: [] };
  return { top, segments: [], name, cid, kind: null, size: null, time: null };
}

/**
 * @param {Pick<Item, 'top' | 'segments'>} parent
 * @param {Entry} entry
 * @returns {Item}
 */
export function entryItem(parent, entry) {
  const name = entry.name.trim() ? entry.name : short(entry.cid);
  const facts = {
    kind: entry.kind,
    size: entry.kind === 'unknown' ? null : entry.size,
    time: entry.mtime ? new Date(entry.mtime * 1000).toISOString() : null,
    target: entry.target,
  };
  if (!isSegment(entry.segment)) return { ...bareItem(entry.cid, name), ...facts };

  const segments = [...parent.segments, entry.segment];
  return { top: parent.top, segments, name, cid: entry.cid, ...facts };
}

/**
 * Returns the directories from the top down to an item, without the item itself.
 * @param {Item} item
 * @returns {Item[]}
 */
export function ancestorsOf({ top, segments }) {
  return segments.map((_, depth) => ({
    ...bareItem('', depth ? printable(decodePath(segments[depth - 1] ?? '')) : top.name),
    top,
    segments: segments.slice(0, depth),
    kind: 'directory',
  }));
}

/**
 * Returns whether a name can be part of a URL's path. A browser would resolve `.` and `..`, and the
 * peer would split a name at an encoded slash.
 * @param {string} segment
 */
export function isSegment(segment) {
  return !/^(\.|%2e){0,2}$|%2f/i.test(segment);
}

/** @param {Item} item */
export function isDirectory(item) {
  return item.kind === 'directory';
}

/** @param {Item} item */
export function isAtTop(item) {
  return item.segments.length === 0;
}

/**
 * Returns the text that identifies an item, whichever version it has. The top list has none.
 * @param {Item | null | undefined} item
 */
export function keyOf(item) {
  return item ? [item.top.id, ...item.segments].join('/') : '';
}

/** @param {Item | null | undefined} item */
export function hrefOf(item) {
  return item ? `#/files/${keyOf(item)}` : '#/files';
}

/**
 * Returns the CID of an item's top and the percent-encoded path below it.
 * @param {Item} item
 */
export function contentPath({ top, segments }) {
  return [top.cid, ...segments].join('/');
}

/**
 * Returns the path of a folder, or of an item in one, as a change takes it.
 * @param {Item} item
 */
export function treePath(item) {
  return decodePath(keyOf(item));
}

/**
 * @param {Item | null} parent Null is the top.
 * @param {string} name
 */
export function pathIn(parent, name) {
  return parent ? `${treePath(parent)}/${name}` : name;
}

/**
 * Returns whether the user may rename or move an item, or change what is inside it.
 * @param {Item} item
 */
export function mayChange(item) {
  const { published, pin } = item.top;
  const isChangeable = published ? !published.follows : isOurs(pin);
  return may('write') && isChangeable;
}

/**
 * A folder can only be renamed.
 * @param {Item} item
 */
export function isMovable(item) {
  return mayChange(item) && !(isAtTop(item) && item.top.published);
}

/** @param {Item} item */
export function mayRemove(item) {
  if (!isAtTop(item) || item.top.published) return mayChange(item);
  return mayUnpin() && isSomebodysFile(item.top.pin);
}

/** @param {Item} item */
export function mayShare({ top, kind }) {
  const isPinned = Boolean(top.published ?? top.pin);
  return may('admin') && isPinned && (kind === 'file' || kind === 'directory');
}

/** @param {Item} item */
export function mayDownload({ kind }) {
  return !isPublisher() && kind !== 'unknown';
}
