// @ts-check
// The Pin view: one pin's options, its status on each peer, and how its peers were chosen.

import { fileAddress, isReadOnly } from './about.js';
import { Refused, Unreachable, get, isAbort, request } from './api.js';
import { claimsOf, neededBy, removalWarning, visibleMetadata } from './claims.js';
import { action, badge, el, errorText, fact, fill, isBad, note, peerLink, renewing, short, size, sure, table, time } from './dom.js';
import { UNPIN_EFFECT, editPin, moveReplica } from './edit.js';
import { health } from './health.js';
import { lastSearch } from './pins.js';
import { remedy } from './remedy.js';
import { offerUndo } from './restore.js';

/** @typedef {import('./types.js').View} View */
/** @typedef {import('./types.js').Why} Why */
/** @typedef {import('./types.js').WhyPeer} WhyPeer */

/** @param {View} view */
export function pin({ root, signal, argument: cid, onEvent }) {
  const title = el('h1', { dir: 'auto' }, short(cid));
  const status = el('p', { class: 'status', role: 'status' }, 'Asking the peers');
  const facts = el('dl', { class: 'facts' });
  const file = fileAddress(cid);
  const unpin = el('button', { class: 'danger', onclick: () => remove().catch((error) => isAbort(error) || note(errorText(error))) }, 'Unpin');
  const list = table('Peers', ['Peer', 'State', 'Since', 'Tries', 'Next try'], (/** @type {WhyPeer} */ peer) => peer.peer, cells);
  const again = el('button', { onclick: retry, hidden: true }, 'Try again');
  /** @type {import('./types.js').Pin | null} */
  let current = null;
  const edit = action('Edit', () => renew(), async () => (current ? editPin(current, signal) : undefined));
  const move = action('Move a copy', () => renew(), async () => (current ? moveReplica(current, (await health(signal)).peers) : undefined));
  edit.hidden = move.hidden = true;
  const needed = el('div');
  const chosen = el('div');
  const known = el('div');
  root.append(
    el('p', {}, el('a', { href: lastSearch() }, 'All pins')),
    title, status, facts,
    known);
  known.append(
    el('p', { class: 'actions' },
      file && el('a', { class: 'button', href: file, target: '_blank', rel: 'noopener noreferrer' }, 'Open the file'),
      el('button', { onclick: copy }, 'Copy the CID'),
      again, edit, move,
      isReadOnly() ? null : unpin),
    el('h2', {}, 'On each peer'), list.node, needed, chosen);
  let name = '';

  const renew = renewing(signal, 1000, async () => {
    /** @type {Why} */
    let why;
    try {
      why = await get(`/pins/${encodeURIComponent(cid)}/why`, signal);
    } catch (error) {
      if (isAbort(error) || error instanceof Unreachable) throw error;
      const isWrong = error instanceof Refused && error.code === 400;
      if (isWrong) clearInterval(timer);
      status.textContent = isWrong ? `This is not a valid CID: ${cid}` : errorText(error);
      known.hidden = isWrong;
      return;
    }
    if (signal.aborted) return;
    status.textContent = why.pin ? '' : 'It is not in the pinset.';
    name = why.pin?.name ?? '';
    title.textContent = name || short(cid);
    current = why.pin;
    edit.hidden = isReadOnly() || !current;
    move.hidden = edit.hidden || !current?.allocations?.length;
    unpin.disabled = !why.pin;
    again.hidden = !why.peers.some((peer) => isBad(peer.status));
    fill(facts, ...describe(why));
    why.peers.sort((a, b) => a.peername.localeCompare(b.peername) || (a.peer < b.peer ? -1 : 1));
    list.draw(why.peers, 'No peer reports this pin.');
    fill(chosen, ...choice(why));
    fill(needed, neededBy(why.pin ? await claimsOf(cid, signal) : []));
  });
  const timer = setInterval(() => document.hidden || renew(), 5000);
  signal.addEventListener('abort', () => clearInterval(timer));
  renew();
  onEvent((event) => {
    if (event.cid === cid || /^(peer|missed|started)/.test(event.type)) renew();
  });

  async function copy() {
    try {
      await navigator.clipboard.writeText(cid);
      note('The CID is in the clipboard.');
    } catch {
      // The clipboard is available only on localhost or over HTTPS, so show the CID instead.
      note(cid);
    }
  }

  async function retry() {
    try {
      await request('POST', `/pins/${encodeURIComponent(cid)}/recover`, signal);
      note('Retrying the pin.');
      renew();
    } catch (error) {
      note(errorText(error));
    }
  }

  async function remove() {
    const text = `All peers unpin ${name ? `“${name}”` : cid}. ${await removalWarning([cid], signal)}${UNPIN_EFFECT}`;
    if (!(await sure('Unpin this?', text, 'Unpin'))) return;
    // A refresh clears the name as soon as the pin is removed.
    const removed = { cid, name };
    await request('DELETE', `/pins/${encodeURIComponent(cid)}`);
    offerUndo(`${removed.name || short(cid)} was unpinned.`, [removed]);
    location.hash = lastSearch();
  }
}

/** @param {Why} why */
function describe({ cid, pin, peers }) {
  const copies = peers.filter((peer) => peer.allocated && peer.status === 'pinned').length;
  if (!pin) return fact('CID', el('span', { class: 'cid' }, cid));
  const { replication_factor_min: min, replication_factor_max: max } = pin;
  const wanted = max < 0 ? 'one on every peer' : min === max ? `${max} wanted` : `${min} to ${max} wanted`;
  return [
    ...fact('CID', el('span', { class: 'cid' }, cid)),
    ...fact('Copies', `${copies}; ${wanted}`),
    ...fact('Added', time(pin.timestamp)),
    ...(pin.expire_at.startsWith('0001-') ? [] : fact('Expires', time(pin.expire_at))),
    ...(pin.mode === 'direct' ? fact('Mode', 'root block only') : []),
    ...visibleMetadata(pin.metadata).flatMap(([key, value]) => fact(key, el('bdi', {}, value))),
  ];
}

/** @param {WhyPeer} peer */
function cells(peer) {
  return [
    peerLink(peer.peer, peer.peername),
    [
      badge(peer.status),
      !peer.member && el('span', { class: 'soft' }, 'offline; last seen ', time(peer.last_seen)),
      peer.held && !peer.allocated && el('span', { class: 'soft' }, 'has a copy but is not allocated'),
      peer.error && el('div', { class: 'reason' }, peer.error),
      isBad(peer.status) && el('div', {}, remedy(peer.status, peer.error)),
    ],
    time(peer.timestamp),
    peer.attempt_count ? String(peer.attempt_count) : '–',
    time(peer.next_try),
  ];
}

/** Renders the metrics by which the pin's peers were chosen. @param {Why} why */
function choice({ choice: made, peers, pin }) {
  if (!made || !pin?.allocations?.length) return [];
  const names = new Map(peers.map((peer) => [peer.peer, peer.peername]));
  /** @param {string} peer */
  const name = (peer) => names.get(peer) || short(peer);
  const figures = made.metrics.map((metric) => {
    const value = metric.name === 'freespace' ? size(Number(metric.value)) : metric.value;
    return el('li', {}, `${name(metric.peer)}: ${metric.name} ${value}`, pin.allocations?.includes(metric.peer) ? ' – chosen' : '');
  });
  return [
    el('h2', {}, 'How its peers were chosen'),
    el('div', { class: 'card' },
      el('p', {}, `By ${name(made.by)}, `, time(made.at), made.preferred.length ? `. Preferred: ${made.preferred.map(name).join(', ')}` : ''),
      el('ul', { class: 'plain' }, figures)),
  ];
}
