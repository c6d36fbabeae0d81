// @ts-check
// The side panel's section about copies: a pin's status on each peer, its options, and how its peers were chosen.

import { hasScope, may } from './about.js';
import { Unreachable, get, isAbort, request } from './api.js';
import { claimsOf, neededBy, visibleMetadata } from './claims.js';
import { copiesBadge, wantedCopies } from './copies.js';
import { action, badge, details, el, errorText, fact, fill, isBad, named, peerLink, renewing, short, table, time } from './dom.js';
import { editPin, moveReplica, setFolderCopies } from './edit.js';
import { percentages } from './file-info.js';
import { health } from './health.js';
import { announceChange, isAtTop, isSomebodysFile, mayChange, treePath } from './items.js';
import { isPrivate } from './privacy.js';
import { notFound, remedy } from './remedy.js';
import { size } from './values.js';

/** @typedef {import('./items.js').Item} Item */
/** @typedef {import('./types.js').Why} Why */
/** @typedef {import('./types.js').WhyPeer} WhyPeer */

/** How long the peers may look for a new pin's content before the page explains the wait, in milliseconds. */
const SEARCH_TIME = 5000;

/**
 * Creates the section for the pin that holds an item.
 * @param {() => Item} currentItem
 * @param {Pick<import('./types.js').View, 'signal' | 'onEvent'>} view
 */
export function pinStatus(currentItem, { signal, onEvent }) {
  const status = el('p', { role: 'status' }, 'Asking the peers');
  const facts = el('dl', { class: 'facts' });
  /** How far each peer is with fetching, in percent. @type {Map<string, number>} */
  let progress = new Map();
  const list = table('Peers', ['Peer', 'State'], (/** @type {WhyPeer} */ peer) => peer.peer, (peer) => cells(peer, progress.get(peer.peer)));
  list.node.classList.add('compact');
  /** @type {import('./types.js').Pin | null} */
  let pin = null;

  const again = action('Try again', () => renew(), async () => {
    await request('POST', `/pins/${encodeURIComponent(currentItem().top.cid)}/recover`, signal);
    return 'Trying again.';
  });
  const edit = action('Edit', announceChange, async () => (pin ? editPin(pin, currentItem().top.name, signal) : undefined));
  const setCopies = action('Set copies', null, async () => (pin ? setFolderCopies(treePath(currentItem()), pin) : undefined));
  const move = action('Move a copy', () => renew(), async () => (pin ? moveReplica(pin, (await health(signal)).peers) : undefined));
  for (const button of [again, edit, setCopies, move]) button.hidden = true;
  const needed = el('div');
  const chosen = el('div');

  const renew = renewing(signal, 1000, async () => {
    const item = currentItem();
    const { cid, published } = item.top;
    /** @type {Why} */
    let why;
    try {
      why = await get(`/pins/${encodeURIComponent(cid)}/why`, signal);
    } catch (error) {
      if (isAbort(error) || error instanceof Unreachable) throw error;
      status.textContent = errorText(error);
      return;
    }

    pin = why.pin;
    const isEditable = pin !== null && may('write') && isAtTop(item);
    edit.hidden = !isEditable || !isSomebodysFile(item.top.pin);
    setCopies.hidden = !isEditable || !published?.latest || !mayChange(item);
    move.hidden = !isEditable || !pin?.allocations?.length;
    again.hidden = !hasScope('write') || !why.peers.some((peer) => isBad(peer.status));

    fill(status, summary(why, progress));
    fill(facts, ...describe(item));
    why.peers.sort((a, b) => a.peername.localeCompare(b.peername) || (a.peer < b.peer ? -1 : 1));
    list.draw(why.peers, 'No peer reports this pin.');
    fill(chosen, ...choice(why));
    fill(needed, neededBy(pin && !published ? await claimsOf(cid, signal) : []));
    if (!why.peers.some((peer) => peer.status === 'pinning')) return;

    progress = await percentages(cid, signal);
    fill(status, summary(why, progress));
    list.draw(why.peers, '');
  });
  const timer = setInterval(() => document.hidden || renew(), 5000);
  signal.addEventListener('abort', () => clearInterval(timer));
  onEvent((event) => {
    if (event.cid === currentItem().top.cid || /^(peer|missed|started)/.test(event.type)) renew();
  }, signal);

  const buttons = el('p', { class: 'actions' }, again, edit, setCopies, move);
  return { node: el('div', {}, status, list.node, buttons, facts, needed, chosen), renew };
}

/** Renders the number of copies, and each cause of a failure once. @param {Why} why @param {Map<string, number>} progress */
function summary({ pin, peers, failures }, progress) {
  if (!pin) return ['This is not stored.'];

  const allocated = peers.filter((peer) => peer.allocated);
  const wanted = wantedCopies(pin, allocated.map(({ peer }) => peer));
  const remedies = allocated.filter((peer) => peer.member && isBad(peer.status)).map((peer) => remedy(failures?.[peer.peer]?.code));
  const isOld = Date.now() - Date.parse(pin.timestamp) > SEARCH_TIME;
  const isSearched = !progress.size && allocated.length > 0 && allocated.every((peer) => peer.status === 'pinning');
  if (isPrivate() && isOld && isSearched) remedies.push({ ...notFound(), cause: 'No peer has it yet.' });

  const sentences = new Set(remedies.map((one) => (one ? `${one.cause} ${one.advice} ` : '')));
  return [copiesBadge(allocated.map(({ status }) => status), wanted), ...sentences];
}

/** Renders the options of an item that is a pin. @param {Item} item */
function describe(item) {
  const { pin } = item.top;
  if (!pin || !isAtTop(item)) return [];

  const otherNames = (pin.file?.name ? [pin.file.name, ...pin.file.other_names] : []).filter((one) => one !== item.name);
  return [
    ...(otherNames.length ? fact('Uploaded as', otherNames.map((one) => el('div', {}, named(one)))) : []),
    ...(pin.expire_at.startsWith('0001-') ? [] : fact('Expires', time(pin.expire_at))),
    ...(pin.mode === 'direct' ? fact('Mode', 'root block only') : []),
    ...visibleMetadata(pin.metadata).flatMap(([key, value]) => fact(key, el('bdi', {}, value))),
  ];
}

/** @param {WhyPeer} peer @param {number | undefined} percent */
function cells(peer, percent) {
  if (!peer.member) return [peerLink(peer.peer, peer.peername), [badge('offline'), el('span', { class: 'soft' }, 'last seen ', time(peer.last_seen))]];

  return [
    peerLink(peer.peer, peer.peername),
    [
      badge(peer.status, percent),
      peer.held && !peer.allocated && el('span', { class: 'soft' }, 'has a spare copy'),
      peer.error && details('Details', el('p', {}, peer.error), peer.next_try && el('p', {}, 'Next try ', time(peer.next_try))),
    ],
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
  return [details('Why these peers',
    el('p', {}, `Chosen by ${name(made.by)}, `, time(made.at), made.preferred.length ? `. Preferred: ${made.preferred.map(name).join(', ')}` : ''),
    el('ul', { class: 'plain' }, figures))];
}
