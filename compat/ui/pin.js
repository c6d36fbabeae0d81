// @ts-check
// The Pin view: one pin's content and options, its status on each peer, and how its peers were chosen.

import { hasScope, may, mayUnpin } from './about.js';
import { Refused, Unreachable, get, isAbort, request } from './api.js';
import { claimsOf, neededBy, visibleMetadata } from './claims.js';
import { content, savedName } from './content.js';
import { copiesBadge, wantedCopies } from './copies.js';
import { action, badge, copy, details, el, errorText, fact, fill, isBad, named, note, peerLink, renewing, short, table, time } from './dom.js';
import { editPin, moveReplica, removePins } from './edit.js';
import { filesOf, labelOf, percentages } from './file-info.js';
import { lastSearch } from './files.js';
import { health } from './health.js';
import { icon } from './icons.js';
import { isPrivate } from './privacy.js';
import { notFound, remedy } from './remedy.js';
import { size } from './values.js';

/** @typedef {import('./types.js').View} View */
/** @typedef {import('./types.js').Why} Why */
/** @typedef {import('./types.js').WhyPeer} WhyPeer */

/** How long the peers may look for a new pin's content before the page explains the wait, in milliseconds. */
const SEARCH_TIME = 5000;

/** @param {View} view */
export function pin({ root, signal, argument: cid, onEvent }) {
  const title = el('h1', { class: 'entry' }, short(cid));
  const status = el('p', { class: 'status', role: 'status' }, 'Asking the peers');
  const facts = el('dl', { class: 'facts card' });
  /** How far each peer is with fetching, in percent. @type {Map<string, number>} */
  let progress = new Map();
  const unpin = action('Remove', null, remove, 'danger');
  const list = table('Peers', ['Peer', 'State'], (/** @type {WhyPeer} */ peer) => peer.peer, (peer) => cells(peer, progress.get(peer.peer)));
  list.node.classList.add('compact');
  const again = el('button', { onclick: retry, hidden: true }, 'Try again');
  /** @type {import('./types.js').Pin | null} */
  let current = null;
  const edit = action('Edit', () => renew(), async () => (current ? editPin(current, name, signal) : undefined));
  const move = action('Move a copy', () => renew(), async () => (current ? moveReplica(current, (await health(signal)).peers) : undefined));
  edit.hidden = move.hidden = true;
  const needed = el('div');
  const chosen = el('div');
  const known = el('div');
  const { node, buttons, load, rename } = content(encodeURIComponent(cid), signal);
  root.append(el('p', { class: 'crumbs' }, el('a', { href: lastSearch() }, 'All files')), title, status, known);
  known.append(
    el('div', { class: 'title' },
      el('p', { class: 'actions' }, buttons, el('button', { onclick: () => copy(cid, 'The CID is in the clipboard.') }, 'Copy CID')),
      el('p', { class: 'actions' }, again, edit, move, mayUnpin() && unpin)),
    el('div', { class: 'details' }, node, el('div', {}, facts, list.node, needed, chosen)));
  let name = '';
  /** @type {import('./types.js').FileInfo | undefined} */
  let file;
  /** The number of replicas when reading the content last failed, or Infinity while it is read or shown. */
  let failedWith = -1;

  /** Reads the content. After a failure, it tries again only if the number of replicas has changed. @param {number} replicas */
  async function showContent(replicas) {
    if (failedWith === Infinity || failedWith === replicas) return;
    failedWith = Infinity;
    if (!(await load(savedName(name, file?.name)))) failedWith = replicas;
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
    fill(status, summary(why, progress));
    name = labelOf({ name: why.pin?.name ?? '', file });
    fill(title, icon(file?.kind, file?.name || name), named(name || short(cid)));
    rename(savedName(name, file?.name));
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
    fill(status, summary(why, progress));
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
      note('Trying again.');
      renew();
    } catch (error) {
      note(errorText(error));
    }
  }

  async function remove() {
    if (await removePins([{ cid, name }], signal)) location.hash = lastSearch();
  }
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

/** @param {Why} why @param {import('./types.js').FileInfo | undefined} file */
function describe({ cid, pin }, file) {
  if (!pin) return fact('CID', el('span', { class: 'cid' }, cid));

  const label = labelOf({ name: pin.name, file });
  const otherNames = (file?.name ? [file.name, ...file.other_names] : []).filter((one) => one !== label);
  return [
    ...(otherNames.length ? fact('Uploaded as', otherNames.map((one) => el('div', {}, named(one)))) : []),
    ...fact('Size', typeof file?.size === 'number' ? size(file.size) : 'unknown'),
    ...fact('Added', time(pin.timestamp)),
    ...(pin.expire_at.startsWith('0001-') ? [] : fact('Expires', time(pin.expire_at))),
    ...fact('CID', el('span', { class: 'cid' }, cid)),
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
