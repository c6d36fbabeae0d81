// @ts-check
// The Overview view: health, problems, capacity and recent events.

import { eventItems, nameEvents } from './activity.js';
import { get, isAbort, withDeadline } from './api.js';
import { el, errorText, fact, fill, number, peerLink, poll, table, tile } from './dom.js';
import { HEALTH_TIMEOUT, banner, buildOf, capacity, health, peerState, problemList, unknownHealth } from './health.js';
import { size } from './values.js';

/** Number of events shown. */
const MAX_RECENT = 8;

/** @param {import('./types.js').View} view */
export function overview(view) {
  const state = el('div', { role: 'status' });
  const problems = el('div');
  const tiles = el('dl', { class: 'tiles' });
  const total = el('dl', { class: 'facts' });
  const list = table('Capacity by peer', ['Peer', 'State', 'Pins', 'Used space', 'Build'],
    (/** @type {import('./types.js').PeerHealth} */ peer) => peer.id,
    (peer) => [peerLink(peer.id, peer.name), peerState(peer), count(peer.pins), capacity(peer), buildOf(peer)]);
  const recent = el('ul', { class: 'plain card' });
  view.root.append(el('h1', {}, 'Overview'), state, problems, tiles, el('h2', {}, 'Capacity'), total, list.node,
    el('h2', {}, 'Recent events'), recent);

  poll(view, 5000, async () => {
    // An earlier state must not stay on the screen if the peer stops responding.
    const summary = health(view.signal).catch((error) => {
      if (isAbort(error)) throw error;
      return unknownHealth(errorText(error));
    });
    /** @type {Promise<import('./types.js').Capacity | null>} */
    const figures = withDeadline(HEALTH_TIMEOUT, view.signal, (signal) => get('/health/capacity', signal)).catch((error) => {
      if (isAbort(error)) throw error;
      return null;
    });
    const [found, space] = await Promise.all([summary, figures]);

    const { peers } = found;
    fill(state, banner(found));
    fill(problems, problemList(found.problems));
    fill(tiles,
      tile('Pins', count(found.pins)),
      tile('Peers online', peers.length ? `${peers.filter((peer) => peer.online).length} of ${peers.length}` : 'unknown'),
      tile('Usable free space', space?.peers ? size(space.usable_free_bytes) : 'unknown'),
      problemTile(found));
    fill(total, fact('Raw', capacity(found)), fact('Usable', space?.peers ? usable(space) : 'unknown'));
    list.draw([...peers].sort((a, b) => a.name.localeCompare(b.name)), 'No figures are available.');
    fill(recent, eventItems(MAX_RECENT));
    await withDeadline(HEALTH_TIMEOUT, view.signal, (signal) => nameEvents(MAX_RECENT, signal));
    fill(recent, eventItems(MAX_RECENT));
  });
}

/** Renders the space for content, given that each replica takes its own. @param {import('./types.js').Capacity} space */
function usable({ usable_total_bytes: total, usable_free_bytes: free, replicas }) {
  return [capacity({ used_bytes: total - free, total_bytes: total }), `, with ${number(replicas)} ${replicas === 1 ? 'replica' : 'replicas'} of each file`];
}

/** @param {number | null} n */
function count(n) {
  return typeof n === 'number' ? number(n) : 'unknown';
}

/** @param {import('./types.js').Health} health */
export function problemTile({ state, problems }) {
  const n = problems.filter((problem) => problem.severity !== 'info').length;
  return tile('Problems', !n && state === 'unknown' ? 'unknown' : number(n), n > 0);
}
