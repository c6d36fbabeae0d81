// @ts-check
// Hidden files in uploads, by the rule of `ipfs-cluster-ctl add -r`: an entry of a directory is skipped with all its
// content if its name starts with a dot. What the user has chosen or dropped itself is uploaded under any name.

import { visibleText } from './api.js';
import { number } from './dom.js';

/** The number of skipped entries, and the paths of some. @typedef {{ count: number, paths: string[] }} Skipped */

/** Maximum number of skipped entries that are named. */
const MAX_NAMED = 10;

/**
 * Returns the path of the outermost hidden entry on a path, or null if there is none.
 * @param {string} path It starts with the name of what the user has chosen.
 */
export function hiddenEntry(path) {
  const names = path.split('/');
  const at = names.findIndex((name, n) => n > 0 && name.startsWith('.'));
  return at < 0 ? null : names.slice(0, at + 1).join('/');
}

/**
 * Returns the directories that are empty without their hidden entries. ctl stores them, so they affect the CID.
 * @param {string[]} files The paths of the files that are uploaded.
 * @param {string[]} hidden The paths of the skipped entries.
 */
export function emptiedDirectories(files, hidden) {
  const parents = new Set(hidden.map(parentOf));

  /** @type {Set<string>} */
  const occupied = new Set();
  for (const path of [...files, ...parents]) {
    for (let above = parentOf(path); above; above = parentOf(above)) occupied.add(above);
  }

  return [...parents].filter((path) => !occupied.has(path));
}

/**
 * Adds entries to a tally. As in ctl, `.well-known` is named first, because sites need it.
 * @param {Skipped} skipped
 * @param {string[]} hidden
 * @returns {Skipped}
 */
export function addSkipped(skipped, hidden) {
  const paths = [...skipped.paths, ...hidden];
  paths.sort((a, b) => Number(b.endsWith('/.well-known')) - Number(a.endsWith('/.well-known')));
  return { count: skipped.count + hidden.length, paths: paths.slice(0, MAX_NAMED) };
}

/** Returns the sentence that counts and names the skipped entries. @param {Skipped} skipped */
export function skippedText({ count, paths }) {
  const what = count === 1 ? 'hidden file or folder' : 'hidden files or folders';
  const names = paths.map((path) => `“${visibleText(path)}”`).join(', ');
  const more = count > paths.length ? ` and ${number(count - paths.length)} more` : '';
  return `Skipped ${number(count)} ${what}: ${names}${more}.`;
}

/** @param {string} path */
function parentOf(path) {
  return path.split('/').slice(0, -1).join('/');
}
