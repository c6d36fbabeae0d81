// @ts-check
// The Replicas view: under-replicated pins, rebalancing, the progress of moves, and orphans.

import { may } from './about.js';
import { collect, get, lines, request } from './api.js';
import { action, badge, cidLink, details, el, fill, number, peerLink, pinLink, poll, sure, table } from './dom.js';
import { filesOf, labelOf } from './file-info.js';
import { health } from './health.js';
import { size } from './values.js';

/** Maximum number of rows in each list. */
const MAX_ROWS = 200;

/** @param {unknown[]} rows */
const cutOff = (rows) => (rows.length === MAX_ROWS ? `Only the first ${MAX_ROWS} are shown.` : '');

/** Gives the rows of unnamed pins their file names. @param {{ cid: string, name: string }[]} rows @param {AbortSignal} signal */
async function addFileNames(rows, signal) {
  const pins = await filesOf(rows.filter((row) => !row.name).map((row) => row.cid), signal);
  for (const row of rows) row.name ||= labelOf(pins.get(row.cid));
}

/** @param {import('./types.js').View} view */
export function replicas(view) {
  view.root.append(el('h1', { class: 'hidden' }, 'Copies'), ...audit(view), ...rebalance(view), details('Leftovers', orphans(view)));
}

/** The audit reads the whole pinset, so it runs only on opening and on request. @param {import('./types.js').View} view */
function audit({ signal }) {
  const list = table('Audit', ['File', 'Copies', 'Peers'], (/** @type {import('./types.js').AuditRow} */ row) => row.cid, (row) => [
    pinLink(row.cid, row.name),
    `${number(row.held)} of ${number(row.held + row.missing - row.surplus)}${row.shared_zone ? ', in one zone' : ''}`,
    row.peers.map((peer) => el('div', {}, peerLink(peer.peer, peer.peername), ' ', badge(peer.missing_since ? 'offline' : peer.status))),
  ]);
  const more = el('span', { class: 'soft' });
  const check = action('Check again', null, async () => {
    const rows = await collect('/health/audit', signal, MAX_ROWS);
    await addFileNames(rows, signal);
    list.draw(rows, 'No copy is missing.');
    more.textContent = cutOff(rows);
  });
  list.draw([], 'Not checked yet.');
  check.click();
  return [list.node, el('p', { class: 'actions' }, check, more)];
}

/** @param {import('./types.js').View} view */
function rebalance(view) {
  const { signal } = view;
  /** @type {Map<string, string>} */
  let names = new Map();
  const plan = table('Planned moves', ['File', 'From', 'To', 'Size'], (/** @type {import('./types.js').Move} */ move) => `${move.cid} ${move.from}`,
    (move) => [pinLink(move.cid, move.name), peerLink(move.from, names.get(move.from)), peerLink(move.to, names.get(move.to)), move.bytes === null ? 'unknown' : size(move.bytes)]);
  const more = el('span', { class: 'soft' });
  const progress = el('div', { role: 'status' });
  const renew = poll(view, 5000, async () => {
    /** @type {import('./types.js').MoveProgress[]} */
    const peers = await get('/moves', signal);
    fill(progress, peers.map(({ peer, peername, left, done, failed, cancelled, reason }) => el('div', { class: 'card' },
      el('p', {}, 'Moves run by ', peerLink(peer, peername), `: ${number(left)} left, ${number(done)} done, ${number(failed)} failed, ${number(cancelled)} cancelled.`),
      left > 0 && el('progress', { 'aria-label': 'Moves', value: done / (left + done) }),
      reason && el('p', { class: 'reason' }, reason))));
    cancel.hidden = !may('admin') || !peers.some((peer) => peer.left);
  });
  const preview = action('Preview rebalance', null, async () => {
    names = new Map((await health(signal)).peers.map((peer) => [peer.id, peer.name]));
    const moves = await collect('/peers/rebalance?dry-run=true', signal, MAX_ROWS, 'POST');
    await addFileNames(moves, signal);
    plan.draw(moves, 'A rebalance would move nothing.');
    more.textContent = cutOff(moves);
    plan.node.hidden = false;
    start.hidden = !moves.length;
  });
  const start = action('Start rebalance', renew, async () => {
    if (!(await sure('Start the rebalance?', 'The peer plans the moves again, so they may differ from the preview.', 'Start'))) return;
    await (await request('POST', '/peers/rebalance')).text();
    start.hidden = plan.node.hidden = true;
    more.textContent = '';
    return 'The rebalance has started.';
  }, 'primary');
  const cancel = action('Cancel moves', renew, async () => {
    if (!(await sure('Cancel all moves?', 'Copies that have not moved yet stay on their peers.', 'Cancel the moves'))) return;
    await request('DELETE', '/moves');
    return 'The moves were cancelled.';
  }, 'danger');
  start.hidden = cancel.hidden = plan.node.hidden = true;
  preview.hidden = !may('admin');
  // The next step of some health problems links here.
  if (view.argument === 'rebalance' && !preview.hidden) preview.click();
  return [el('h2', {}, 'Moves'), progress, el('p', { class: 'actions' }, preview, start, cancel, more), plan.node];
}

/** @param {import('./types.js').View} view */
function orphans({ signal }) {
  const list = table('Orphans', ['Peer', 'CID', 'Origin'], (/** @type {import('./types.js').Orphan} */ row) => `${row.peer} ${row.cid}`, (row) => [
    peerLink(row.peer, row.peername),
    row.cid ? cidLink(row.cid) : '–',
    row.error ? el('span', { class: 'reason' }, row.error) : row.from_cluster ? 'left by the cluster' : 'pinned outside the cluster',
  ]);
  const more = el('span', { class: 'soft' });
  const all = el('input', { type: 'checkbox', name: 'all-orphans', onchange: () => find.click() });
  const find = action('Find orphans', null, async () => {
    /** @type {import('./types.js').Orphan[]} */
    const rows = [];
    /** @type {AsyncGenerator<import('./types.js').Orphan, void, void>} */
    const found = lines('/ipfs/orphans', signal);
    for await (const row of found) {
      // The default is that of `ipfs-cluster-ctl orphans ls`. A row without a CID is the error of a peer.
      if (all.checked || row.from_cluster || !row.cid) rows.push(row);
      if (rows.length === MAX_ROWS) break;
    }
    list.draw(rows, 'There are no orphans.');
    more.textContent = cutOff(rows);
    list.node.hidden = false;
    remove.hidden = !may('admin') || !(more.textContent || rows.some((row) => row.from_cluster));
  });
  const remove = action('Remove orphans', () => find.click(), async () => {
    if (!(await sure('Remove the orphans?', 'The IPFS daemons unpin all orphans that the cluster left behind. Pins made outside the cluster stay.', 'Remove'))) return;
    const rows = await collect('/ipfs/orphans', undefined, Infinity, 'DELETE');
    const failed = rows.find((row) => row.error);
    return failed ? `Some orphans were not removed: ${failed.error}` : 'The orphans were removed.';
  }, 'danger');
  remove.hidden = list.node.hidden = true;
  return [el('p', { class: 'soft' }, 'An orphan is a copy that a peer still keeps, although the cluster no longer needs it there.'),
    el('p', { class: 'actions' }, find, el('label', { class: 'check' }, all, 'Include pins made outside the cluster'), remove, more), list.node];
}
