// @ts-check
// Reads the items of the file browser, page by page: the top list, a directory, or search results.

import { isGuest, isPublisher } from './about.js';
import { collect, get, isAbort, page, Refused, withDeadline } from './api.js';
import { visibleMetadata } from './claims.js';
import { short } from './dom.js';
import { filesOf, rememberLabel, sharedNames } from './file-info.js';
import {
  bareItem,
  contentPath,
  entryItem,
  isDirectory,
  isOurs,
  isSomebodysFile,
  latestVersion,
  nameItem,
  ownersLabel,
  ownersOf,
  pinItem,
} from './items.js';
import { decodePath, encodeName, inQuery } from './paths.js';

/** @typedef {import('./items.js').Item} Item */
/** @typedef {import('./types.js').Entry} Entry */
/** @typedef {import('./types.js').FilePin} FilePin */
/** @typedef {import('./types.js').PublishedName} PublishedName */

/**
 * Yields all pages but the last, which it returns.
 * @typedef {AsyncGenerator<Item[], Item[], void>} Pages
 */

/** Number of pins per request, and of entries in the first requests for a directory. */
const PAGE_ITEMS = 500;

/** The number of items after which a list reads no further page. */
const MAX_ITEMS = 200000;

/** Maximum number of requests with which one search reads directories. */
const MAX_SEARCHED_PAGES = 2000;

/** How long a search waits for one directory, in milliseconds. */
const DIRECTORY_TIMEOUT = 10000;

/** Maximum number of entries that are kept in memory. */
const MAX_CACHED_ENTRIES = 250000;

/**
 * The entries of directories by their CID and offset. They never change.
 * @type {Map<string, Entry[]>}
 */
const cachedPages = new Map();
let nCachedEntries = 0;

/** The items of a source that have been read so far. */
export class Listing {
  /** @type {Item[]} */
  items = [];
  nPages = 0;
  isComplete = false;

  /** @param {Pages} pages */
  constructor(pages) {
    this.pages = pages;
  }

  isFull() {
    return this.items.length >= MAX_ITEMS;
  }

  /** @param {number} nPages How many pages should have been read afterwards. */
  async readUpTo(nPages) {
    while (!this.isComplete && !this.isFull() && this.nPages < nPages) {
      const { value, done } = await this.pages.next();
      this.items = this.items.concat(value ?? []);
      this.nPages += 1;
      this.isComplete = Boolean(done);
    }
  }
}

/**
 * Fetches the published names, which include the folders. A guest has none.
 * @param {AbortSignal} [signal]
 * @returns {Promise<PublishedName[]>}
 */
export async function publishedNames(signal) {
  if (isGuest()) return [];
  try {
    return await get('/names', signal, 'name');
  } catch (error) {
    const isUnsupported = error instanceof Refused && error.code < 500;
    if (isUnsupported) return [];
    throw error;
  }
}

/**
 * @param {PublishedName[]} names
 * @param {AbortSignal} signal
 */
async function nameItems(names, signal) {
  const cids = names.flatMap((published) => latestVersion(published)?.cid ?? []);
  const pins = isPublisher() ? new Map() : await filesOf(cids, signal);
  return names.flatMap((published) => {
    const version = latestVersion(published);
    return version ? [nameItem(published, version, pins.get(version.cid))] : [];
  });
}

/**
 * Reads the top list: the published names, and then the pins, newest first.
 * @param {string} text What a name or the metadata must contain, or empty for all.
 * @param {string} owner The name of the token whose pins are wanted, or empty for all.
 * @param {AbortSignal} signal
 * @returns {Pages}
 */
export async function* topPages(text, owner, signal) {
  const names = owner ? [] : await publishedNames(signal);
  const wanted = names.filter(({ name }) => contains(name, text));
  let items = await nameItems(wanted, signal);
  if (isPublisher()) return items;

  const query = new URLSearchParams({
    filter: 'pin,meta-pin',
    sort: '-created',
    limit: String(PAGE_ITEMS),
  });
  if (text) query.set('text', text);

  /** @type {Map<string, Item>} */
  const rows = new Map();
  for (;;) {
    const { items: pins, next } = await page(`/files?${query}`, signal);
    for (const pin of pins.filter(isSomebodysFile)) {
      if (owner && !ownersOf(pin).includes(owner)) continue;
      if (text && !showsText(pin, text)) continue;

      rememberLabel(pin);
      const newer = rows.get(versionGroup(pin));
      if (newer) {
        newer.top.earlier.push(pin);
        continue;
      }
      const item = pinItem(pin);
      rows.set(versionGroup(pin), item);
      items.push(item);
    }
    if (!next) return items;

    yield items;
    items = [];
    query.set('cursor', next);
  }
}

/**
 * The peer also searches the metadata in which the cluster records its claims.
 * @param {FilePin} pin
 * @param {string} text
 */
function showsText(pin, text) {
  const names = [
    ownersLabel(pin),
    pin.file?.name ?? '',
    ...(pin.file?.other_names ?? []),
    ...sharedNames(pin),
  ];
  const texts = [...names, ...visibleMetadata(pin.metadata).flat()];
  return pin.cid.startsWith(text) || texts.some((one) => contains(one, text));
}

/**
 * Returns what the versions of one file have in common: its owners and its name.
 * @param {FilePin} pin
 */
function versionGroup(pin) {
  const owners = isOurs(pin) ? [] : ownersOf(pin);
  const name = ownersLabel(pin).trim().normalize();
  return name ? JSON.stringify([owners, name]) : pin.cid;
}

/**
 * Returns the rows of the top list that have exactly this name.
 * @param {string} name
 * @param {AbortSignal} signal
 */
export async function topItemsNamed(name, signal) {
  const listing = new Listing(topPages(name, '', signal));
  await listing.readUpTo(2);
  return listing.items.filter((item) => item.name.normalize() === name.normalize());
}

/**
 * @param {Item} directory
 * @param {AbortSignal} signal
 * @returns {Pages}
 */
export async function* directoryPages(directory, signal) {
  for (let offset = 0; ; offset += pageSize(offset)) {
    const entries = await entriesAt(directory, offset, signal);
    const items = entries.slice(0, pageSize(offset)).map((entry) => entryItem(directory, entry));
    if (entries.length <= pageSize(offset)) return items;
    yield items;
  }
}

/**
 * Later pages are longer, because the peer has to pass all earlier entries for each.
 * @param {number} offset
 */
function pageSize(offset) {
  return Math.max(PAGE_ITEMS, Math.floor(offset / 4));
}

/**
 * Returns a page of entries, and the first of the next page if there is one.
 * @param {Item} directory
 * @param {number} offset
 * @param {AbortSignal} signal
 */
async function entriesAt(directory, offset, signal) {
  const key = `${directory.cid} ${offset}`;
  const cached = cachedPages.get(key);
  if (cached) return cached;

  const query = `format=ls&offset=${offset}&limit=${pageSize(offset) + 1}`;
  /** @type {Entry[]} */
  const entries = await collect(`/content/${contentPath(directory)}?${query}`, signal);

  // An entry of unknown kind has not been fetched yet, so the page may still change.
  if (directory.cid && entries.every(({ kind }) => kind !== 'unknown')) cachePage(key, entries);
  return entries;
}

/**
 * @param {string} key
 * @param {Entry[]} entries
 */
function cachePage(key, entries) {
  if (cachedPages.has(key) || !entries.length) return;
  cachedPages.set(key, entries);
  nCachedEntries += entries.length;

  for (const [oldest, { length }] of cachedPages) {
    if (nCachedEntries <= MAX_CACHED_ENTRIES) break;
    cachedPages.delete(oldest);
    nCachedEntries -= length;
  }
}

/**
 * Searches the names in a directory, or in the top list, and in everything below.
 * @param {Item | null} start
 * @param {string} text
 * @param {(message: string) => void} onGap Is told what was not searched.
 * @param {AbortSignal} signal
 * @returns {Pages}
 */
export async function* searchPages(start, text, onGap, signal) {
  const directories = start ? [start] : [];
  if (!start) {
    const matches = new Listing(topPages(text, '', signal));
    await matches.readUpTo(2);
    yield matches.items;

    const all = new Listing(topPages('', '', signal));
    await all.readUpTo(isPublisher() ? 0 : 2);
    directories.push(...all.items.filter(isDirectory));
    if (!all.isComplete) onGap('Only the newest pins were searched inside.');
  }

  let nPages = 0;
  for (const directory of directories) {
    for (let offset = 0; ; offset += pageSize(offset)) {
      nPages += 1;
      if (nPages > MAX_SEARCHED_PAGES) {
        onGap('There are too many folders to search them all. Open one, and search there.');
        return [];
      }

      const entries = await entriesOrGap(directory, offset, onGap, signal);
      const items = entries.slice(0, pageSize(offset)).map((entry) => entryItem(directory, entry));
      if (directories.length <= MAX_SEARCHED_PAGES) directories.push(...items.filter(isDirectory));
      const found = items.filter(({ name }) => contains(name, text));
      if (found.length) yield found;
      if (entries.length <= pageSize(offset)) break;
    }
  }
  return [];
}

/**
 * @param {Item} directory
 * @param {number} offset
 * @param {(message: string) => void} onGap
 * @param {AbortSignal} signal
 */
async function entriesOrGap(directory, offset, onGap, signal) {
  try {
    return await withDeadline(DIRECTORY_TIMEOUT, signal, (own) =>
      entriesAt(directory, offset, own),
    );
  } catch (error) {
    if (isAbort(error)) throw error;
    onGap(`“${directory.name}” could not be searched.`);
    return [];
  }
}

/**
 * @param {string} name
 * @param {string} text
 */
function contains(name, text) {
  return name.normalize().toLowerCase().includes(text.normalize().toLowerCase());
}

/**
 * Finds the item at an address.
 * @param {string[]} path A published name or a CID, and percent-encoded names below it.
 * @param {string} fallbackName The name of content that is not pinned.
 * @param {AbortSignal} signal
 * @returns {Promise<Item>}
 */
export async function findItem([id = '', ...segments], fallbackName, signal) {
  const item = await findTop(id, fallbackName, signal);
  if (!segments.length && item.kind) return item;

  try {
    /** @type {Entry} */
    const entry = await get(`/content/${contentPath({ ...item, segments })}?format=stat`, signal);
    if (!segments.length) return { ...item, kind: entry.kind, size: entry.size };
    return { ...entryItem({ top: item.top, segments: segments.slice(0, -1) }, entry), segments };
  } catch (error) {
    // A pin whose content is missing still has a status, which says why.
    if (error instanceof Refused && !segments.length && item.top.pin) return item;
    throw error;
  }
}

/**
 * @param {string} id
 * @param {string} fallbackName
 * @param {AbortSignal} signal
 */
async function findTop(id, fallbackName, signal) {
  const wanted = decodePath(id).normalize();
  const names = (await publishedNames(signal)).filter(({ name }) => name.normalize() === wanted);
  const [named] = await nameItems(names, signal);
  if (named) return named;

  const [pin] = (await filesOf([inQuery(id)], signal)).values();
  if (!pin) return bareItem(id, fallbackName || short(id));

  const item = pinItem(pin);
  const rows = ownersLabel(pin).trim() ? await topItemsNamed(item.name, signal) : [];
  return rows.find((row) => row.top.pin?.cid === pin.cid) ?? item;
}

/**
 * Returns whether a directory, or the top list, has an entry of the user with this name.
 * @param {Item | null} directory
 * @param {string} name
 * @param {AbortSignal} signal
 */
export async function hasEntry(directory, name, signal) {
  if (!directory) {
    const rows = await topItemsNamed(name, signal);
    return rows.some(({ top }) => top.published || isOurs(top.pin));
  }

  try {
    await get(`/content/${contentPath(directory)}/${encodeName(name)}?format=stat`, signal);
    return true;
  } catch (error) {
    if (error instanceof Refused && error.code === 404) return false;
    throw error;
  }
}
