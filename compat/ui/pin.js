// @ts-check
// The Pin view: one pin's content and options, its status on each peer, and how its peers were chosen.

import { hasScope, may, mayUnpin } from './about.js';
import { Refused, Unreachable, get, isAbort, request } from './api.js';
import { claimsOf, isKept, neededBy, visibleMetadata } from './claims.js';
import { content } from './content.js';
import { action, badge, copy, el, errorText, fact, fill, isBad, named, note, peerLink, renewing, short, sure, table, time } from './dom.js';
import { editPin, moveReplica, unpinEffects } from './edit.js';
import { filesOf, labelOf, percentages } from './file-info.js';
import { lastSearch } from './files.js';
import { health } from './health.js';
import { icon } from './icons.js';
import { remedy } from './remedy.js';
import { offerUndo } from './restore.js';
import { size } from './values.js';

/** @typedef {import('./types.js').View} View */
/** @typedef {import('./types.js').Why} Why */
/** @typedef {import('./types.js').WhyPeer} WhyPeer */

/** @param {View} view */
export function pin({ root, signal, argument: cid, onEvent }) {
  const title = el('h1', { class: 'entry' }, short(cid));
  const status = el('p', { class: 'status', role: 'status' }, 'Asking the peers');
  const facts = el('dl', { class: 'facts card' });
  /** How far each peer is with fetching, in percent. @type {Map<string, number>} */
  let progress = new Map();
  const unpin = el('button', { class: 'danger', onclick: () => remove().catch((error) => isAbort(error) || note(errorText(error))) }, 'Unpin');
  const list = table('Peers', ['Peer', 'State', 'Since', 'Tries', 'Next try'], (/** @type {WhyPeer} */ peer) => peer.peer,
    (peer) => cells(peer, progress.get(peer.peer)));
  const again = el('button', { onclick: retry, hidden: true }, 'Try again');
  /** @type {import('./types.js').Pin | null} */
  let current = null;
  const edit = action('Edit', () => renew(), async () => (current ? editPin(current, signal) : undefined));
  const move = action('Move a replica', () => renew(), async () => (current ? moveReplica(current, (await health(signal)).peers) : undefined));
  edit.hidden = move.hidden = true;
  const needed = el('div');
  const chosen = el('div');
  const known = el('div');
  const { node, buttons, load } = content(encodeURIComponent(cid), signal);
  root.append(el('p', { class: 'crumbs' }, el('a', { href: lastSearch() }, 'All files')), title, status, known);
  known.append(
    el('div', { class: 'title' },
      el('p', { class: 'actions' }, buttons, el('button', { onclick: () => copy(cid, 'The CID is in the clipboard.') }, 'Copy CID')),
      el('p', { class: 'actions' }, again, edit, move, mayUnpin() && unpin)),
    el('div', { class: 'details' }, node, facts),
    el('h2', {}, 'On each peer'), list.node, needed, chosen);
  let name = '';
  /** @type {import('./types.js').FileInfo | undefined} */
  let file;
  /** The number of replicas when reading the content last failed, or Infinity while it is read or shown. */
  let failedWith = -1;

  /** Reads the content. After a failure, it tries again only if the number of replicas has changed. @param {number} replicas */
  async function showContent(replicas) {
    if (failedWith === Infinity || failedWith === replicas) return;
    failedWith = Infinity;
    if (!(await load(file?.name || name))) failedWith = replicas;
  }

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
    file = why.pin ? (await filesOf([why.cid], signal)).get(why.cid)?.file : undefined;
    if (signal.aborted) return;
    status.textContent = why.pin ? '' : 'It is not in the pinset.';
    name = labelOf({ name: why.pin?.name ?? '', file });
    fill(title, icon(file?.kind, file?.name || name), named(name || short(cid)));
    node.hidden = !why.pin;
    if (why.pin) showContent(why.peers.filter((peer) => peer.status === 'pinned').length);
    current = why.pin;
    edit.hidden = !may('write') || !current;
    move.hidden = edit.hidden || !current?.allocations?.length;
    unpin.disabled = !why.pin;
    again.hidden = !hasScope('write') || !why.peers.some((peer) => isBad(peer.status));
    fill(facts, ...describe(why, file));
    why.peers.sort((a, b) => a.peername.localeCompare(b.peername) || (a.peer < b.peer ? -1 : 1));
    list.draw(why.peers, 'No peer reports this pin.');
    fill(chosen, ...choice(why));
    fill(needed, neededBy(why.pin ? await claimsOf(cid, signal) : []));
    if (!why.peers.some((peer) => peer.status === 'pinning')) return;
    progress = await percentages(cid, signal);
    list.draw(why.peers, '');
  });
  const timer = setInterval(() => document.hidden || renew(), 5000);
  signal.addEventListener('abort', () => clearInterval(timer));
  renew();
  onEvent((event) => {
    if (event.cid === cid || /^(peer|missed|started)/.test(event.type)) renew();
  });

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
    const text = `You are unpinning ${name ? `“${name}”` : cid} on all peers. ${await unpinEffects([cid], signal)}`;
    if (!(await sure('Unpin this?', text, 'Unpin'))) return;
    // A refresh clears the name as soon as the pin is removed.
    const removed = { cid, name };
    await request('DELETE', `/pins/${encodeURIComponent(cid)}`);
    const kept = await isKept(cid);
    const outcome = kept ? 'stays pinned, because a published name or the MFS needs it' : kept === null ? 'was released, but the check whether it stays pinned failed' : 'was unpinned';
    offerUndo(`${removed.name || short(cid)} ${outcome}.`, [removed]);
    location.hash = lastSearch();
  }
}

/** @param {Why} why @param {import('./types.js').FileInfo | undefined} file */
function describe({ cid, pin, peers }, file) {
  const replicas = peers.filter((peer) => peer.allocated && peer.status === 'pinned').length;
  if (!pin) return fact('CID', el('span', { class: 'cid' }, cid));
  const { replication_factor_min: min, replication_factor_max: max } = pin;
  const wanted = max < 0 ? 'one on every peer' : min === max ? `${max} wanted` : `${min} to ${max} wanted`;
  const fileNames = file?.name ? [file.name, ...file.other_names] : [];
  return [
    ...(fileNames.length ? fact('File name', fileNames.map((one) => el('div', {}, named(one)))) : []),
    ...fact('Size', typeof file?.size === 'number' ? size(file.size) : 'unknown'),
    ...fact('CID', el('span', { class: 'cid' }, cid)),
    ...fact('Replicas', `${replicas}; ${wanted}`),
    ...fact('Added', time(pin.timestamp)),
    ...(pin.expire_at.startsWith('0001-') ? [] : fact('Expires', time(pin.expire_at))),
    ...(pin.mode === 'direct' ? fact('Mode', 'root block only') : []),
    ...visibleMetadata(pin.metadata).flatMap(([key, value]) => fact(key, el('bdi', {}, value))),
  ];
}

/** @param {WhyPeer} peer @param {number | undefined} percent */
function cells(peer, percent) {
  return [
    peerLink(peer.peer, peer.peername),
    [
      badge(peer.status, undefined, percent),
      !peer.member && el('span', { class: 'soft' }, 'offline; last seen ', time(peer.last_seen)),
      peer.held && !peer.allocated && el('span', { class: 'soft' }, 'has a replica but is not allocated'),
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
