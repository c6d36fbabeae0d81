// @ts-check
// Saves content to the user's disk. The browser streams it, so its size is not limited.

import { address, authorization, get } from './api.js';
import { el, note, number } from './dom.js';
import { ancestorsOf, contentPath, isAtTop } from './items.js';

/** @typedef {import('./items.js').Item} Item */

/** Maximum number of selected items in one ZIP file. */
const MAX_SELECTED = 1000;

/** Maximum number of characters of a saved file's name. */
const MAX_NAME_CHARS = 120;

/** For how long a download may wait for its first byte, in milliseconds. */
const START_TIMEOUT = 600000;

const EXTENSION = /\.[a-z0-9]{1,8}$/i;

/** The format in which each kind of content is saved. Other kinds become CAR files. */
const FORMATS = new Map([
  ['file', ''],
  ['directory', 'zip'],
]);

/**
 * Saves a file as it is, and a directory or several items as a ZIP file.
 * @param {Item[]} items
 */
export async function download(items) {
  const [first] = items;
  if (!first) return;
  if (items.length === 1) return downloadPath(contentPath(first), savedName(first));
  if (items.length > MAX_SELECTED) {
    throw new Error(`Select at most ${number(MAX_SELECTED)} items, or download their folder.`);
  }

  await get(`/content/${contentPath(first)}?format=stat`);
  const filename = validName(ancestorsOf(first).at(-1)?.name ?? 'files');
  const names = uniqueNames(items.map(savedName));
  const entries = items.map(
    (item, n) => `${encodeURIComponent(names[n] ?? '')}/${contentPath(item)}`,
  );
  submit(`${first.top.cid}?${new URLSearchParams({ format: 'zip', filename })}`, filename, entries);
}

/**
 * @param {string} path A CID, and optionally percent-encoded names below it.
 * @param {string} name
 */
export async function downloadPath(path, name) {
  // The page cannot read why a download has failed, so this request finds the usual reasons first.
  /** @type {import('./types.js').Entry} */
  const { kind } = await get(`/content/${path}?format=stat`);

  const query = new URLSearchParams({ filename: validName(name) });
  const format = FORMATS.get(kind) ?? 'car';
  if (format) query.set('format', format);
  submit(`${path}?${query}`, name, []);
}

/**
 * Starts a download with a form, because a link cannot carry a token.
 * @param {string} content The path and the query below `/content/`.
 * @param {string} name
 * @param {string[]} entries
 */
function submit(content, name, entries) {
  const { Authorization: credentials } = authorization();
  const fields = [['content', content], ...entries.map((entry) => ['entry', entry])];
  if (credentials) fields.push(['authorization', credentials]);

  const target = `download-${performance.now()}`;
  const frame = el('iframe', { name: target, hidden: true });
  const inputs = fields.map(([name, value]) => el('input', { type: 'hidden', name, value }));
  const form = el('form', { method: 'post', action: address('/ui/download'), target }, inputs);
  document.body.append(frame, form);

  // The frame loads a page only if the response is an error.
  frame.addEventListener('load', () => note(`“${name}” could not be downloaded. Try again.`));
  form.submit();
  form.remove();
  setTimeout(() => frame.remove(), START_TIMEOUT);
}

/**
 * Returns an item's name. A renamed pin keeps the extension of the uploaded file.
 * @param {Item} item
 */
export function savedName(item) {
  const uploadedAs = isAtTop(item) && item.kind === 'file' ? item.top.pin?.file?.name : '';
  const extension = EXTENSION.test(item.name) ? '' : (EXTENSION.exec(uploadedAs ?? '')?.[0] ?? '');
  return validName(item.name + extension);
}

/**
 * A pin's name is free text, so it may be no valid file name.
 * @param {string} name
 */
function validName(name) {
  return [...name.replace(/[\\/\p{Cc}]|^\.+$/gu, '_')].slice(-MAX_NAME_CHARS).join('');
}

/**
 * Numbers the names that occur again, as they can among search results or at the top.
 * @param {string[]} names
 */
function uniqueNames(names) {
  const taken = new Set();
  return names.map((name) => {
    const extension = EXTENSION.exec(name)?.[0] ?? '';
    const stem = name.slice(0, name.length - extension.length);
    let unique = name;
    for (let n = 2; taken.has(unique); n += 1) unique = `${stem} (${n})${extension}`;
    taken.add(unique);
    return unique;
  });
}
