// @ts-check
// The content at a CID or at a path below it: a directory's entries or a file's preview, and the buttons to get it.

import { fileAddress } from './about.js';
import { collect, get, isAbort } from './api.js';
import { action, copy, el, errorText, fill, named, number, short, table } from './dom.js';
import { download } from './download.js';
import { icon } from './icons.js';
import { preview } from './preview.js';
import { size } from './values.js';

/** @typedef {import('./types.js').Entry} Entry */

/** Maximum number of entries listed of a directory. */
const MAX_ENTRIES = 1000;

/**
 * Returns whether a name can be part of a URL's path. A browser would resolve `.` and `..`, and the peer would split
 * a name at an encoded slash.
 * @param {string} segment
 */
export function isSegment(segment) {
  return !/^(\.|%2e){0,2}$|%2f/i.test(segment);
}

/**
 * Creates the parts of a view that show content. They stay empty until `load` is called.
 * @param {string} path A CID, and optionally percent-encoded names below it.
 * @param {AbortSignal} signal
 */
export function content(path, signal) {
  const route = `/content/${path}`;
  const node = el('section', { class: 'content', 'aria-label': 'Content' });
  /** @type {{ entry: Entry, name: string } | null} */
  let found = null;
  const save = action('Download', null, async () => found ? saveEntry(route, found.entry, found.name) : undefined, 'primary');
  save.hidden = true;
  const gateway = fileAddress(path);
  const link = el('button', {
    onclick: () => (gateway ? copy(gateway, 'The link to the gateway is in the clipboard.')
      : copy(location.origin + location.pathname + location.hash, 'The link to this page is in the clipboard. It works for people who can use this web UI.')),
  }, 'Copy link');
  const open = gateway && el('a', { class: 'button', href: gateway, target: '_blank', rel: 'noopener noreferrer' }, 'Open at the gateway');

  /** @param {string} name @returns {Promise<Entry | null>} The entry, or null if it could not be read. */
  async function load(name) {
    fill(node, el('p', { class: 'empty' }, 'Reading the content'));
    try {
      /** @type {Entry} */
      const entry = await get(`${route}?format=stat`, signal);
      found = { entry, name: name || entry.cid };
      save.textContent = entry.kind === 'file' ? 'Download' : entry.kind === 'directory' ? 'Download as tar' : 'Download as CAR';
      save.hidden = false;
      if (entry.kind === 'directory') fill(node, await directory(path, signal));
      else if (entry.kind === 'file') fill(node, await preview(route, found.name, entry.size, signal));
      else fill(node, el('p', { class: 'empty' }, entry.target ? `A symbolic link to ${entry.target}` : 'This is neither a file nor a folder.'));
      return entry;
    } catch (error) {
      if (!isAbort(error)) fill(node, el('p', { class: 'empty' }, `The content cannot be read: ${errorText(error)}`));
      return null;
    }
  }
  return { node, buttons: [save, link, open], load };
}

/** @param {string} route @param {Entry} entry @param {string} name */
function saveEntry(route, { kind, size: bytes }, name) {
  const format = kind === 'file' ? '' : kind === 'directory' ? 'tar' : 'car';
  // A pin's name is free text, so it may be no valid file name.
  const filename = [...name.replace(/[\\/\p{Cc}]|^\.+$/gu, '_')].slice(-120).join('');
  const query = new URLSearchParams(format ? { format, filename } : { filename });
  return download(`${route}?${query}`, format ? `${filename}.${format}` : filename, format === 'car' ? null : bytes);
}

/** @param {string} path @param {AbortSignal} signal */
async function directory(path, signal) {
  /** @type {Entry[]} */
  const entries = await collect(`/content/${path}?format=ls&limit=${MAX_ENTRIES + 1}`, signal, MAX_ENTRIES + 1);
  const isCut = entries.splice(MAX_ENTRIES).length > 0;
  const { compare } = new Intl.Collator(undefined, { numeric: true });
  entries.sort((a, b) => Number(b.kind === 'directory') - Number(a.kind === 'directory') || compare(a.name, b.name));
  const list = table('Entries', ['Name', 'Size', 'CID'], (/** @type {Entry} */ entry) => `${entry.segment} ${entry.cid}`, ({ name, segment, cid, kind, size: bytes }) => [
    el('div', { class: 'entry' }, icon(kind, name),
      el('a', { href: `#/browse/${isSegment(segment) ? `${path}/${segment}` : cid}` }, named(name.trim() ? name : short(cid)))),
    kind === 'unknown' ? 'not stored' : size(bytes),
    el('span', { class: 'cid soft', title: cid }, short(cid)),
  ]);
  list.node.classList.add('entries');
  list.draw(entries, 'This folder is empty.');
  return [list.node, isCut && el('p', { class: 'soft cut' }, `Only ${number(MAX_ENTRIES)} entries are shown. To list all, use ipfs-cluster-ctl ls.`)];
}
