// @ts-check
// The Removed view: listing, restoring and forgetting pins that were removed or have expired.

import { may, mayUnpin } from './about.js';
import { Refused, collect, request } from './api.js';
import { action, el, fill, named, number, poll, short, sure, table, time } from './dom.js';
import { labelOf, rememberLabel } from './file-info.js';
import { restorePins, restoreReport, restoreSince, restores } from './restore.js';

/** @typedef {import('./types.js').RemovedPin} RemovedPin */

/** Maximum number of removed pins that are read. The peer may remember far more. */
const MAX_ROWS = 300;

/** What the list says about the content of a removed pin. @type {Record<string, string>} */
const CONTENT = { present: 'still there', missing: 'gone' };

/** @param {import('./types.js').View} view */
export function removed(view) {
  const { root, signal } = view;
  const results = el('div', { class: 'results', role: 'status' });
  const status = el('p', { class: 'status', role: 'status' });
  const heads = ['Name', 'Removed', 'Content', ...(mayUnpin() ? ['Actions'] : [])];
  const list = table('Removed pins', heads, (/** @type {RemovedPin} */ { pin }) => pin.cid, ({ pin, removed_at, content }) => [
    named(pin.name.trim() ? pin.name : short(pin.cid)), time(removed_at), CONTENT[content ?? ''] ?? 'unknown',
    ...(!mayUnpin() ? [] : [el('div', { class: 'actions' },
      content !== 'missing' && action('Restore', null, () => restorePins([pin])),
      may('admin') && action('Forget', () => renew(), () => forget(pin), 'danger'))]),
  ]);
  fill(root,
    el('h1', { class: 'hidden' }, 'Removed'), el('p', { class: 'soft' }, 'Removed files are kept while there is room.'),
    results, list.node, status,
    may('write') && el('p', { class: 'actions' }, restoreButton('hour', '1h'), restoreButton('day', '24h')));
  list.node.classList.add('compact');

  const renew = poll(view, 30000, async () => {
    /** @type {RemovedPin[]} */
    let rows = [];
    let nothing = 'The trash is empty.';
    try {
      rows = await collect('/removed?files=true&content=true', signal, MAX_ROWS + 1);
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      nothing = error.message;
    }
    for (const { pin, file } of rows) {
      pin.name = labelOf({ name: pin.name, file });
      rememberLabel(pin);
    }
    status.textContent = rows.length > MAX_ROWS
      ? `Only the ${number(MAX_ROWS)} most recent removals are shown. To restore an older one, use ipfs-cluster-ctl pin restore.` : '';
    list.draw(rows.slice(0, MAX_ROWS), nothing);
  }, /^(pinned|unpinned|missed|started)$/);

  const drawResults = () => fill(results, restoreReport());
  drawResults();
  // A long restore shows its progress once a second, and not for every pin.
  const timer = setInterval(drawResults, 1000);
  signal.addEventListener('abort', () => clearInterval(timer));
  restores.addEventListener('change', () => {
    drawResults();
    results.scrollIntoView({ block: 'nearest' });
    renew();
  }, { signal });
}

/** @param {string} span The name of the duration. @param {string} since */
function restoreButton(span, since) {
  return action(`Restore the last ${span}`, null, async () => {
    const text = 'This includes files that expired, that other people removed, or that this list does not show.';
    if (await sure(`Restore everything removed in the last ${span}?`, text, 'Restore')) await restoreSince(since);
  });
}

/** @param {import('./types.js').Pin} pin */
async function forget({ cid, name }) {
  const text = `All peers forget ${name ? `“${name}”` : cid} and its options. It cannot be restored afterwards.`;
  if (!(await sure('Forget this file?', text, 'Forget'))) return;
  await request('DELETE', `/removed/${encodeURIComponent(cid)}`);
  return 'The file was forgotten.';
}
