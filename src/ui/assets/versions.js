// @ts-check
// The versions of an item in the side panel. Each can be downloaded, or made the current one.

import { isPublisher, may } from './about.js';
import { get, request } from './api.js';
import { claimsOf, visibleMetadata } from './claims.js';
import { action, el, label, number, sure, time } from './dom.js';
import { downloadPath, savedName } from './download.js';
import { changeTree, followMove, replicationOf } from './folders.js';
import {
  announceChange,
  hrefOf,
  isAtTop,
  isDirectory,
  keyOf,
  latestVersion,
  mayChange,
  treePath,
} from './items.js';
import { encodeName, inQuery, printable } from './paths.js';
import { size } from './values.js';

/** @typedef {import('./items.js').Item} Item */
/** @typedef {import('./types.js').PublishedName} PublishedName */

/**
 * @typedef {object} Version
 * @property {string} title
 * @property {string} time
 * @property {number | null} size
 * @property {string} source The CID and the path at which it can be read.
 * @property {HTMLElement | null} badge
 * @property {(() => Promise<string | undefined>) | null} restore
 */

/** Maximum number of versions that are listed. */
const MAX_LISTED = 100;

/**
 * Renders the versions of an item, newest first.
 * @param {Item} item
 * @param {AbortSignal} signal
 */
export async function versionList(item, signal) {
  const versions = await versionsOf(item, signal);
  if (versions.length < 2) return [el('p', { class: 'soft' }, 'There is no earlier version.')];

  const rows = versions.slice(0, MAX_LISTED).map((version) => row(item, version));
  const nMore = versions.length - rows.length;
  if (nMore) rows.push(el('li', { class: 'soft' }, `and ${number(nMore)} older ones`));
  return [el('ul', { class: 'plain versions' }, rows)];
}

/**
 * @param {Item} item
 * @param {Version} version
 */
function row(item, version) {
  const save = () => downloadPath(version.source, savedName(item));
  const buttons = [
    !isPublisher() && action('Download', null, save),
    version.restore && action('Restore', null, version.restore),
  ].filter((button) => button instanceof HTMLElement);
  for (const button of buttons) button.ariaLabel = `${button.textContent} ${version.title}`;

  const facts = [time(version.time), version.size === null ? '' : `, ${size(version.size)}`];
  const text = el(
    'div',
    {},
    version.title,
    ' ',
    version.badge,
    el('div', { class: 'soft' }, facts),
  );
  return el(
    'li',
    { 'data-source': version.source },
    text,
    el('span', { class: 'actions' }, buttons),
  );
}

/**
 * @param {Item} item
 * @param {AbortSignal} signal
 * @returns {Promise<Version[]>}
 */
async function versionsOf(item, signal) {
  const { published } = item.top;
  if (!published) return isAtTop(item) ? pinVersions(item) : [];
  return isAtTop(item) ? nameVersions(published) : pathVersions(item, signal);
}

/**
 * The versions of a file at the top are pins with the same name.
 * @param {Item} item
 * @returns {Version[]}
 */
function pinVersions(item) {
  const { pin, earlier } = item.top;
  const pins = pin ? [pin, ...earlier] : [];
  return pins.map((one, n) => ({
    title: `Version ${pins.length - n}`,
    time: one.timestamp,
    size: one.file?.size ?? null,
    source: one.cid,
    badge: n ? null : label('good', 'current'),
    restore: n && mayChange(item) ? () => restorePin(item, one.cid) : null,
  }));
}

/**
 * @param {Item} item
 * @param {string} cid
 */
async function restorePin(item, cid) {
  const claim = (await claimsOf(cid)).find(({ kind }) => kind === 'users');
  if (!claim) throw new Error('This version has been removed meanwhile.');

  // Pinning it again makes it the newest. That replaces its options, so they are repeated.
  const query = new URLSearchParams({ name: item.name, ...replicationOf(claim) });
  for (const [key, value] of visibleMetadata(claim.metadata)) query.set(`meta-${key}`, value);
  await request('POST', `/pins/${cid}?${query}`);

  followMove(hrefOf(item), `#/files/${cid}`);
  announceChange();
  return 'Restored.';
}

/**
 * @param {PublishedName} published
 * @returns {Version[]}
 */
function nameVersions(published) {
  const latest = latestVersion(published);
  const mayRollBack = isPublisher() || may('write');
  return published.versions.map((version) => {
    const isEarlier = version.id !== latest?.id && /^(previous|superseded)$/.test(version.state);
    return {
      title: `Version ${version.version}`,
      time: version.published_at,
      size: null,
      source: version.cid,
      badge: stateBadge(version.state),
      restore: isEarlier && mayRollBack ? () => rollBack(published.name, version) : null,
    };
  });
}

/** @param {string} state */
function stateBadge(state) {
  if (state === 'pending') return label('busy', 'waiting for copies');
  return state === 'current' ? label('good', 'current') : null;
}

/**
 * @param {string} name
 * @param {import('./types.js').NameVersion} version
 */
async function rollBack(name, { id, version }) {
  const text = `Everyone who opens “${printable(name)}” gets version ${version}, without the later changes.`;
  if (!(await sure(`Restore version ${version}?`, text, 'Restore'))) return;

  await request('POST', `/names/${encodeName(name)}/rollback?version=${encodeURIComponent(id)}`);
  announceChange();
  return `Restored version ${version}.`;
}

/**
 * @param {Item} item
 * @param {AbortSignal} signal
 * @returns {Promise<Version[]>}
 */
async function pathVersions(item, signal) {
  /** @type {import('./types.js').PathVersion[]} */
  const found = await get(`/tree/versions?path=${inQuery(keyOf(item))}`, signal);
  return found.map((version, n) => {
    const isCurrent = version.state === 'current';
    return {
      title: `Version ${found.length - n}`,
      time: version.time,
      size: version.size,
      source: version.source,
      badge: isCurrent ? label('good', 'current') : null,
      restore: !isCurrent && mayChange(item) ? () => restorePath(item, version) : null,
    };
  });
}

/**
 * @param {Item} item
 * @param {import('./types.js').PathVersion} version
 */
async function restorePath(item, { cid, kind }) {
  const text = `“${item.name}” gets its earlier content. The present one stays among the versions.`;
  if (isDirectory(item) && !(await sure('Restore this version?', text, 'Restore'))) return;

  // A file is replaced in place, and so keeps its links. A directory would be combined.
  const path = treePath(item);
  const isInPlace = item.kind === 'file' && kind === 'file';
  const removals = isInPlace ? [] : [{ op: 'remove', path, recursive: true }];
  await changeTree([...removals, { op: 'link', cid, to: path }]);
  return 'Restored.';
}
