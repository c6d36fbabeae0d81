// @ts-check
// The Peer view: one peer's details, and drain, replace, maintenance and removal.

import { may } from './about.js';
import { Refused, collect, get, request } from './api.js';
import { action, el, fact, field, fill, formDialog, number, peerSelect, poll, short, sure, time } from './dom.js';
import { buildOf, capacity, health, peerState, problemList } from './health.js';

/** Maximum number of tags that are fetched. */
const MAX_TAGS = 10;

/** @param {import('./types.js').View} view */
export function peer(view) {
  const { root, signal, argument: id } = view;
  const path = `/peers/${encodeURIComponent(id)}`;
  const title = el('h1', { dir: 'auto' }, short(id));
  const problems = el('div');
  const facts = el('dl', { class: 'facts' });
  const details = el('dl', { class: 'facts' });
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
    fill(problems, problemList(found.problems.filter((problem) => problem.peer === id)));
    fill(facts, fact('ID', el('span', { class: 'cid' }, id)),
      fact('State', own ? peerState(own, draining?.left === 0) : found.state === 'unknown' ? 'unknown' : 'not a member of the cluster'),
      fact('Build', buildOf(own)),
      fact('Pins', typeof own?.pins === 'number' ? number(own.pins) : 'unknown', ' – ',
        el('a', { href: `#/files?peer=${encodeURIComponent(id)}` }, 'Show the pins allocated to this peer')),
      fact('Used space', own ? capacity(own) : 'unknown'));
    toMove = draining ? Math.max(toMove, draining.left ?? 0) : 0;
    fill(progress, draining && drainProgress(draining, toMove),
      maintenance && el('p', { class: 'card' }, 'In maintenance, started ', time(maintenance.since), '. Its pins are not moved if it goes offline.'));
    drain.hidden = replace.hidden = Boolean(draining);
    undrain.hidden = !draining;
    begin.hidden = Boolean(maintenance);
    end.hidden = !maintenance;
    actions.hidden = !may('admin');
  });
  // These requests wait for offline peers, so they must not delay the state above.
  poll(view, 30000, async () => fill(details, await describe(id, signal)), /^(peer|missed)/);

  const drain = action('Drain', renew, async () => {
    if (!(await sure('Drain this peer?', `The pins of ${name()} move to other peers, and it gets no new ones.`, 'Drain'))) return;
    await request('POST', `${path}/drain`);
    return 'The drain has started.';
  });
  const replace = action('Replace', renew, async () => {
    const to = peerSelect('to', members.filter((one) => one.id !== id && one.online));
    return formDialog('Replace this peer?', `All pins of ${name()} move to the peer that you choose.`, 'Replace', [field('New peer', to)], async () => {
      await request('POST', `${path}/drain?to=${encodeURIComponent(to.value)}`);
      return 'The replacement has started.';
    });
  });
  const undrain = action('Undrain', renew, async () => {
    await request('DELETE', `${path}/drain`);
    return 'The peer accepts new pins again.';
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
    if (!(await sure('Remove this peer?', `${name()} leaves the cluster. Drain it first, or content that only this peer holds may be lost.`, 'Remove'))) return;
    await request('DELETE', path);
    location.hash = '#/peers';
    return 'The peer was removed.';
  }, 'danger');
  const actions = el('p', { class: 'actions', hidden: true }, drain, undrain, replace, begin, end, remove);
  root.append(el('p', { class: 'crumbs' }, el('a', { href: '#/peers' }, 'All peers')), title, problems, facts, progress, actions, el('h2', {}, 'Details'), details);
}

/** @param {import('./types.js').Drain} drain @param {number} total */
function drainProgress({ left, stuck, reason }, total) {
  const text = left === null ? 'Draining: counting the pins.' : left ? `Draining. Pins left to move: ${number(left)}.` : 'Drained: no pins are left to move.';
  return el('div', { class: 'card' }, el('p', {}, text),
    el('progress', { 'aria-label': 'Drain', value: left === null ? null : total ? 1 - left / total : 1 }),
    stuck > 0 && el('p', { class: 'reason' }, `Pins that cannot move: ${number(stuck)}. ${reason}`));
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
    ...fact('Version', own?.version || 'unknown'),
    ...fact('Tags', tags.flat().join(', ') || 'none'),
    ...(member ? [...fact('Raft role', role), ...fact('Raft lag', member.lag === null ? 'unknown' : `${number(member.lag)} entries`)] : []),
    ...fact('Addresses', own?.addresses?.length ? own.addresses.map((one) => el('div', { class: 'cid' }, one)) : 'unknown'),
  ];
}
