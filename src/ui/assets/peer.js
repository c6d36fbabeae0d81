// @ts-check
// The Peer view: one peer's details, and drain, replace, maintenance and removal.

import { may } from './about.js';
import { Refused, collect, get, request, withDeadline } from './api.js';
import { action, detailsOnDemand, el, errorText, fact, field, fill, formDialog, number, peerSelect, poll, short, sure, time } from './dom.js';
import { filesOf, labelOf } from './file-info.js';
import { capacity, health, peerState } from './health.js';

/** Maximum number of tags that are fetched. */
const MAX_TAGS = 10;

/** Maximum number of last copies that the confirmation of a removal names. */
const MAX_NAMED = 5;

/** How long the search for last copies may take, in milliseconds. */
const SEARCH_TIMEOUT = 30000;

/** @param {import('./types.js').View} view */
export function peer(view) {
  const { root, signal, argument: id } = view;
  const path = `/peers/${encodeURIComponent(id)}`;
  const title = el('h1', { dir: 'auto' }, short(id));
  const problems = el('div');
  const facts = el('dl', { class: 'facts' });
  const more = el('dl', { class: 'facts' });
  const progress = el('div', { role: 'status' });
  /** @type {import('./types.js').PeerHealth[]} */
  let members = [];
  /** The largest number of pins left that was seen during the drain. */
  let toMove = 0;
  const name = () => `“${title.textContent}”`;

  const renew = poll(view, 5000, async () => {
    /** @type {[import('./types.js').Health, import('./types.js').Drain[], { id: string, on: boolean, since: string }[]]} */
    const [found, drains, paused] = await Promise.all([health(signal), get('/peers/drained', signal), get('/peers/maintenance', signal)]);
    members = found.peers;
    const own = members.find((one) => one.id === id);
    const draining = drains.find((one) => one.id === id);
    const maintenance = paused.find((one) => one.id === id && one.on);
    if (own?.name) title.textContent = own.name;
    fill(problems, found.problems.filter((problem) => problem.peer === id && problem.kind !== 'peer_offline').map(({ message }) => el('p', { class: 'card' }, message)));
    fill(facts,
      fact('State', own ? peerState(own, draining?.left === 0) : found.state === 'unknown' ? 'unknown' : 'not a member of the cluster'),
      fact('Files', el('a', { href: `#/pins?peer=${encodeURIComponent(id)}` }, typeof own?.pins === 'number' ? number(own.pins) : 'Show')),
      fact('Used', own ? capacity(own) : 'unknown'),
      own?.build && fact('Program', own.build));
    toMove = draining ? Math.max(toMove, draining.left ?? 0) : 0;
    fill(progress, draining && drainProgress(draining, toMove),
      maintenance && el('p', { class: 'card' }, 'In maintenance, started ', time(maintenance.since), '. Its files are not moved if it goes offline.'));
    drain.hidden = replace.hidden = Boolean(draining);
    undrain.hidden = !draining;
    begin.hidden = Boolean(maintenance);
    end.hidden = !maintenance;
    actions.hidden = !may('admin');
  });
  // These requests ask every member, and wait for those that are offline.
  const description = detailsOnDemand('Details', more, async () => fill(more, await describe(id, signal)));

  const drain = action('Drain', renew, async () => {
    if (!(await sure('Drain this peer?', `The files of ${name()} move to other peers, and it gets no new ones.`, 'Drain'))) return;
    await request('POST', `${path}/drain`);
    return 'The drain has started.';
  });
  const replace = action('Replace', renew, async () => {
    const to = peerSelect('to', members.filter((one) => one.id !== id && one.online));
    return formDialog('Replace this peer?', `All files of ${name()} move to the peer that you choose.`, 'Replace', [field('New peer', to)], async () => {
      await request('POST', `${path}/drain?to=${encodeURIComponent(to.value)}`);
      return 'The replacement has started.';
    });
  });
  const undrain = action('Undrain', renew, async () => {
    await request('DELETE', `${path}/drain`);
    return 'The peer accepts new files again.';
  });
  const begin = action('Start maintenance', renew, async () => {
    await request('POST', `${path}/maintenance`);
    return 'Maintenance has started.';
  });
  const end = action('End maintenance', renew, async () => {
    await request('DELETE', `${path}/maintenance`);
    return 'Maintenance has ended.';
  });
  const remove = action('Remove', renew, async () => {
    const risk = await lastCopies(path, signal);
    if (!(await sure(`Remove ${name()}?`, risk || 'Other peers have all its files.', risk ? 'Remove anyway' : 'Remove'))) return;
    await request('DELETE', path);
    location.hash = '#/peers';
    return 'The peer was removed.';
  }, 'danger');
  const actions = el('p', { class: 'actions', hidden: true }, drain, undrain, replace, begin, end, remove);
  root.append(el('p', { class: 'crumbs' }, el('a', { href: '#/peers' }, 'All peers')), title, problems, facts, progress, actions, description);
}

/** Returns a warning if a peer may have the only copy of a file, and otherwise an empty string. @param {string} path @param {AbortSignal} signal */
async function lastCopies(path, signal) {
  try {
    /** @type {{ cid: string, name: string }[]} */
    const pins = await withDeadline(SEARCH_TIMEOUT, signal, (own) => collect(`${path}/safe-to-stop?last-replicas=true`, own, MAX_NAMED + 1));
    if (!pins.length) return '';

    const named = pins.slice(0, MAX_NAMED);
    const files = await filesOf(named.map(({ cid }) => cid), signal);
    const names = named.map(({ cid, name }) => `“${name || labelOf(files.get(cid)) || short(cid)}”`).join(', ');
    return `It has the only copy of ${names}${pins.length > MAX_NAMED ? ' and more' : ''}. Drain it first, while it is online, or keep its disk.`;
  } catch (error) {
    signal.throwIfAborted();
    return `It may have the only copy of some files, because the check failed: ${errorText(error)}`;
  }
}

/** @param {import('./types.js').Drain} drain @param {number} total */
function drainProgress({ left, stuck, reason }, total) {
  const text = left === null ? 'Draining: counting the files.' : left ? `Draining. Files left to move: ${number(left)}.` : 'Drained: no files are left to move.';
  return el('div', { class: 'card' }, el('p', {}, text),
    el('progress', { 'aria-label': 'Drain', value: left === null ? null : total ? 1 - left / total : 1 }),
    stuck > 0 && el('p', { class: 'reason' }, `Files that cannot move: ${number(stuck)}. ${reason}`));
}

/** Fetches and renders the peer's version, addresses, tags and Raft role. @param {string} id @param {AbortSignal} signal */
async function describe(id, signal) {
  /** @type {[import('./types.js').Id[], string[] | null, import('./types.js').Raft | null]} */
  const [ids, metrics, raft] = await Promise.all([collect('/peers', signal), get('/monitor/metrics', signal),
    get('/health/raft', signal).catch((error) => {
      // A peer in CRDT mode responds with 404.
      if (error instanceof Refused && error.code === 404) return null;
      throw error;
    })]);
  const tags = await Promise.all((metrics ?? []).filter((name) => name.startsWith('tag:')).sort().slice(0, MAX_TAGS).map(async (name) => {
    /** @type {import('./types.js').Metric[] | null} */
    const values = await get(`/monitor/metrics/${encodeURIComponent(name)}`, signal);
    return (values ?? []).filter((one) => one.peer === id).map((one) => `${name.slice(4)}=${one.value}`);
  }));
  const own = ids.find((one) => one.id === id);
  const member = raft?.members.find((one) => one.peer === id);
  const role = raft?.leader === id ? 'leader' : member?.voter ? 'follower' : 'learner';
  return [
    ...fact('ID', el('span', { class: 'cid' }, id)),
    ...fact('Version', own?.version || 'unknown'),
    ...fact('Tags', tags.flat().join(', ') || 'none'),
    ...(member ? [...fact('Raft role', role), ...fact('Raft lag', member.lag === null ? 'unknown' : `${number(member.lag)} entries`)] : []),
    ...fact('Addresses', own?.addresses?.length ? own.addresses.map((one) => el('div', { class: 'cid' }, one)) : 'unknown'),
  ];
}
