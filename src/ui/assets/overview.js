// @ts-check
// The Overview view: health, problems and capacity.

import { get, isAbort, withDeadline } from './api.js';
import { details, el, fill, number, peerLink, poll, table, tile, time } from './dom.js';
import { HEALTH_TIMEOUT, capacity, health, peerState, stateOf } from './health.js';
import { problemList } from './problems.js';
import { size } from './values.js';

/** @param {import('./types.js').View} view */
export function overview(view) {
  const state = el('div', { role: 'status' });
  const problems = el('div');
  const tiles = el('dl', { class: 'tiles' });
  const list = table('Capacity by peer', ['Peer', 'State', 'Used'],
    (/** @type {import('./types.js').PeerHealth} */ peer) => peer.id,
    (peer) => [peerLink(peer.id, peer.name), peerState(peer), capacity(peer)]);
  list.node.classList.add('compact');
  view.root.append(el('h1', { class: 'hidden' }, 'Overview'), state, problems, tiles, list.node);

  poll(view, 5000, async () => {
    /** @type {Promise<import('./types.js').Capacity | null>} */
    const figures = withDeadline(HEALTH_TIMEOUT, view.signal, (signal) => get('/health/capacity', signal)).catch((error) => {
      if (isAbort(error)) throw error;
      return null;
    });
    const [found, space] = await Promise.all([health(view.signal), figures]);

    const { peers } = found;
    fill(state, banner(found));
    fill(problems, problemList(found.headlines));
    fill(tiles,
      tile('Files', typeof found.pins === 'number' ? number(found.pins) : 'unknown'),
      tile('Peers online', peers.length ? `${peers.filter((peer) => peer.online).length} of ${peers.length}` : 'unknown'),
      tile('Room for', space?.peers ? size(space.usable_free_bytes) : 'unknown'),
      found.archived_at && tile('Last archive', time(found.archived_at)));
    list.draw([...peers].sort((a, b) => a.name.localeCompare(b.name)), 'No figures are available.');
  });
}

/** Renders the overall state. Its notes are folded away unless they are the reason why it is unknown. @param {import('./types.js').Health} health */
function banner(health) {
  const [kind, text] = stateOf(health);
  const notes = health.notes.map((one) => el('p', {}, one));
  return el('div', { class: `health ${kind}`, 'data-health': health.state }, el('strong', {}, text),
    kind && notes.length ? details('Not everything was checked', notes) : notes);
}
