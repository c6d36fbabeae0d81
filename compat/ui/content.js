// @ts-check
// The content at a CID or at a path below it: a directory's entries or a file's preview, and the buttons to get it.

import { isLoopback, may, shareLink } from './about.js';
import { collect, get, isAbort } from './api.js';
import { action, copy, el, errorText, fill, named, number, short, table } from './dom.js';
import { download } from './download.js';
import { icon } from './icons.js';
import { preview } from './preview.js';
import { share } from './share.js';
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
 * @param {string} [linkedName] The file name in the link that led to this CID.
 */
export function content(path, signal, linkedName = '') {
  const route = `/content/${path}`;
  const node = el('section', { class: 'content', 'aria-label': 'Content' });
  /** @type {{ entry: Entry, name: string } | null} */
  let found = null;
  const save = action('Download', null, async () => found ? saveEntry(route, found.entry, found.name) : undefined, 'primary');
  save.hidden = true;
  const link = action('Share', null, () => share(path, found?.name === found?.entry.cid ? '' : found?.name ?? ''));
  link.hidden = true;

  // The CID of a directory's entry is known only after `load`, so until then the entry has no link.
  const isEntry = path.includes('/');
  const sharing = el('span', { class: 'sharing' }, !isEntry && shareButtons(path, linkedName));

  /** @param {string} name @returns {Promise<Entry | null>} The entry, or null if it could not be read. */
  async function load(name) {
    fill(node, el('p', { class: 'empty' }, 'Reading the content'));
    try {
      /** @type {Entry} */
      const entry = await get(`${route}?format=stat`, signal);
      found = { entry, name: name || entry.cid };
      save.textContent = entry.kind === 'file' ? 'Download' : entry.kind === 'directory' ? 'Download as tar' : 'Download as CAR';
      save.hidden = false;
      link.hidden = !may('admin') || !['file', 'directory'].includes(entry.kind);
      if (isEntry) sharing.replaceChildren(...shareButtons(entry.cid, entry.kind === 'file' ? name : ''));
      if (entry.kind === 'directory') fill(node, await directory(path, signal));
      else if (entry.kind === 'file') fill(node, await preview(route, found.name, entry.size, signal));
      else fill(node, el('p', { class: 'empty' }, entry.target ? `A symbolic link to ${entry.target}` : 'This is neither a file nor a folder.'));
      return entry;
    } catch (error) {
      if (!isAbort(error)) fill(node, el('p', { class: 'empty' }, `The content cannot be read: ${errorText(error)}`));
      return null;
    }
  }

  /** @param {string} name */
  function rename(name) {
    if (found && name) found.name = name;
  }
  return { node, buttons: [save, link, sharing], load, rename };
}

/** Returns the name under which a pin is saved: its own, with the extension of the uploaded file if it has none. @param {string} name @param {string} [uploadedAs] */
export function savedName(name, uploadedAs = '') {
  const extension = /\.[a-z0-9]{1,8}$/i;
  return !name || extension.test(name) ? name : name + (extension.exec(uploadedAs)?.[0] ?? '');
}

/** @param {string} cid @param {string} name @param {string} [uploadedAs] */
export async function downloadPin(cid, name, uploadedAs) {
  const route = `/content/${encodeURIComponent(cid)}`;
  return saveEntry(route, await get(`${route}?format=stat`), savedName(name, uploadedAs) || cid);
}

/** Renders the buttons that copy and open the link to a CID. @param {string} cid @param {string} filename */
function shareButtons(cid, filename) {
  const { href, isGateway } = shareLink(cid, filename);
  let message = 'The link to the gateway is in the clipboard.';
  if (!isGateway) message = 'The link is in the clipboard. It works for people who may read all files in this web UI.';
  if (isLoopback(new URL(href).hostname)) message = 'The link is in the clipboard. It works only on this machine.';
  const copyLink = el('button', { onclick: () => copy(href, message) }, 'Copy link');
  if (!isGateway) return [copyLink];

  return [copyLink, el('a', { class: 'button', href, target: '_blank', rel: 'noopener noreferrer' }, 'Open')];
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
  const list = table('Entries', ['Name', 'Size'], (/** @type {Entry} */ entry) => `${entry.segment} ${entry.cid}`, ({ name, segment, cid, kind, size: bytes }) => [
    el('div', { class: 'entry' }, icon(kind, name),
      el('a', { href: `#/browse/${isSegment(segment) ? `${path}/${segment}` : cid}` }, named(name.trim() ? name : short(cid)))),
    kind === 'unknown' ? 'not stored' : size(bytes),
  ]);
  list.node.classList.add('entries');
  list.draw(entries, 'This folder is empty.');
  return [list.node, isCut && el('p', { class: 'soft cut' }, `Only ${number(MAX_ENTRIES)} entries are shown. To list all, use ipfs-cluster-ctl ls.`)];
}
