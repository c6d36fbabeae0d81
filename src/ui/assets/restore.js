// @ts-check
// Restoring from the trash, and the report of the results. A restore continues while the user switches views.

import { lines, parse, post, request } from './api.js';
import { counted, el, errorText, named, note, number, pinLink } from './dom.js';
import { lastLabel } from './file-info.js';
import { announceChange } from './items.js';
import { printable } from './paths.js';

/** @typedef {import('./types.js').RestoredPin} RestoredPin */

/** The result for a pin, or for an item of the trash, which has no CID. @typedef {RestoredPin & { isElsewhere?: boolean }} Result */

/** Maximum number of results that each group of the report lists. All are counted. */
const MAX_LISTED = 100;

/** The groups of the report. A result can be in several. @type {{ title: string, text: string, has: (result: Result) => boolean }[]} */
const GROUPS = [
  { title: 'Not restored', text: 'The peer could not restore these files.', has: ({ error }) => Boolean(error) },
  {
    title: 'Content is no longer there',
    text: 'These files are restored, but they stay incomplete unless another IPFS node provides the content or you add it again.',
    has: ({ error, content }) => !error && content === 'missing',
  },
  {
    title: 'Content could not be checked',
    text: 'These files are restored, but some IPFS daemons were offline or too slow. Open a file to see whether it becomes complete.',
    has: ({ error, content }) => !error && content !== 'missing' && content !== 'present',
  },
  {
    title: 'Expiry was removed',
    text: 'The expiry time of these files had passed, so they are restored without it.',
    has: ({ error, was_expired }) => !error && was_expired,
  },
  {
    title: 'Restored under another name',
    text: 'The earlier name was taken, or its place has moved. They are now here:',
    has: ({ error, isElsewhere }) => !error && Boolean(isElsewhere),
  },
];

const emptyReport = () => ({
  nRestored: 0,
  nPresent: 0,
  error: '',
  groups: GROUPS.map((group) => ({ ...group, count: 0, listed: /** @type {Result[]} */ ([]) })),
});

/** The results of the latest restore, and of those that overlapped with it. @type {ReturnType<typeof emptyReport> | null} */
let report = null;
let nRunning = 0;

/** Adds results to the report as they arrive. @param {AsyncIterable<Result>} results */
async function record(results) {
  const own = report = nRunning && report ? report : emptyReport();
  nRunning += 1;
  announceChange();
  try {
    for await (const result of results) {
      if (!result.error) own.nRestored += 1;
      if (!result.error && result.content === 'present') own.nPresent += 1;
      for (const group of own.groups.filter(({ has }) => has(result))) {
        group.count += 1;
        if (group.listed.length < MAX_LISTED) group.listed.push(result);
      }
    }
  } catch (error) {
    own.error = `The restore did not finish: ${errorText(error)}`;
  }
  nRunning -= 1;
  announceChange();
}

/**
 * @param {string[]} ids
 * @param {string[]} paths
 * @param {{ cid: string, name: string }[]} pins
 * @returns {AsyncGenerator<Result, void, void>}
 */
async function* restoreEach(ids, paths, pins) {
  /** @type {import('./types.js').RestoredItem[]} */
  const items = ids.length ? await post('/trash/restore', ids) : [];
  const earlier = new Set(paths.map(printable));
  for (const [n, { id, path, content = 'present', error }] of items.entries()) {
    // An item that was not restored has no path.
    const label = (paths.length === ids.length && paths[n]) || id;
    const name = printable(error ? label : path);
    yield { pin: { cid: '', name }, content, error, was_expired: false, isElsewhere: !earlier.has(name) };
  }

  for (const pin of pins) {
    try {
      yield parse(await (await request('POST', `/removed/${encodeURIComponent(pin.cid)}/restore?if-present=true`)).text());
    } catch (error) {
      yield { pin, content: 'unknown', was_expired: false, error: errorText(error) };
    }
  }
}

/**
 * Returns whether everything has come back as it was. Otherwise the report says what has not.
 * @param {string[]} ids Items of the trash.
 * @param {string[]} paths The paths that they had.
 * @param {{ cid: string, name: string }[]} pins Pins whose IDs are unknown, because an unpin returns none.
 */
export async function restore(ids, paths, pins) {
  await record(restoreEach(ids, paths, pins));
  const isClean = !report?.error && !report?.groups.some(({ count }) => count);
  if (isClean && !nRunning) report = null;
  return isClean;
}

/** Restores the pins that were removed recently. @param {string} since A duration in Go's syntax. */
export function restoreSince(since) {
  return record(lines(`/removed/restore?since=${since}&if-present=true`, undefined, 'POST'));
}

/** Like `restore`, but confirms it, or else opens the page of the report. @param {Parameters<typeof restore>} removal */
export async function undoRemoval(...removal) {
  if (await restore(...removal)) note('Restored.');
  else location.hash = '#/trash';
}

/** Renders the results of the latest restore. */
export function restoreReport() {
  if (!report) return null;
  const { nRestored, nPresent, error, groups } = report;
  const count = counted(nRestored, 'file', 'files');
  const present = !nPresent ? '' : nPresent === nRestored ? ' All content is still there.' : ` The content of ${number(nPresent)} is still there.`;
  return el('div', { class: 'card' },
    el('p', {}, nRunning ? `Restoring: ${count} so far.` : `Restored ${count}.${present}`),
    error && el('p', { class: 'reason' }, error),
    groups.filter((group) => group.count).map(({ title, text, count, listed }) => el('section', {},
      el('h2', {}, `${title} (${number(count)})`), el('p', {}, text),
      el('ul', { class: 'plain' },
        listed.map(({ pin, error }) => el('li', {}, pin.cid ? pinLink(pin.cid, lastLabel(pin)) : named(pin.name), error && el('div', { class: 'reason' }, error))),
        count > listed.length && el('li', { class: 'soft' }, `and ${number(count - listed.length)} more`)))));
}
