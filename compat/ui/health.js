// @ts-check
// The peer's health summary, from which every view takes the cluster's state and problems.

import { Refused, get, withDeadline } from './api.js';
import { el, label, nameAndCid, number, peerLink, time } from './dom.js';
import { filesOf, labelOf } from './file-info.js';
import { size } from './values.js';

/** @typedef {import('./types.js').Health} Health */
/** @typedef {import('./types.js').Problem} Problem */

/** How long the peer may take to report on its health, in milliseconds. */
export const HEALTH_TIMEOUT = 20000;

/** @type {Record<string, [string, string]>} */
const STATES = {
  healthy: ['good', 'Healthy'],
  degraded: ['busy', 'Degraded'],
  data_unavailable: ['bad', 'Data unavailable'],
};

/** @type {Record<string, string>} */
const SEVERITIES = { critical: 'bad', warning: 'busy' };

/** The view and its link text for each ctl command that the web UI can replace. @type {Record<string, [string, string]>} */
const STEPS = {
  audit: ['#/replicas', 'Show all affected pins'],
  activity: ['#/files?state=queued%2Cpinning', 'Show the pins being fetched'],
  'status --filter error': ['#/errors', 'Show the failed pins'],
  'rebalance --dry-run': ['#/replicas/rebalance', 'Preview a rebalance'],
  'moves ls': ['#/replicas', 'Show the moves'],
  'names ls': ['#/names', 'Show the published names'],
  'peers ls': ['#/peers', 'Show the peers'],
  'health raft': ['#/peers', 'Show the peers'],
};

/** The further step of problems whose own step explains only one pin. @type {Record<string, string>} */
const LISTS = { pins_unavailable: 'audit', pins_failing: 'status --filter error' };

/** Renders a problem's next steps as buttons, or its command if the web UI cannot do the same. @param {Problem} problem */
function nextSteps({ kind, command = '' }) {
  const own = command.replace(/^ipfs-cluster-ctl /, '');
  const [, cid] = /^why (\w+)$/.exec(own) ?? [];
  const step = cid ? [`#/pin/${cid}`, 'See why'] : STEPS[own];
  const steps = [...new Set([step, STEPS[LISTS[kind] ?? '']])];
  return command && el('p', { class: 'actions' }, el('span', { class: 'soft' }, 'Next step:'), !step && el('code', {}, command),
    steps.map((one) => one && el('a', { class: 'button', href: one[0] }, one[1])));
}

/** @param {string} reason @returns {Health} */
export function unknownHealth(reason) {
  return { state: 'unknown', problems: [], peers: [], pins: null, used_bytes: null, total_bytes: null, notes: [reason] };
}

/** Fetches the summary. The state is unknown if the peer does not provide one. @param {AbortSignal} signal */
export function health(signal) {
  return withDeadline(HEALTH_TIMEOUT, signal, readHealth);
}

/** @param {AbortSignal} signal */
async function readHealth(signal) {
  const unsupported = unknownHealth('This peer does not report the health of the cluster.');
  try {
    /** @type {Health} */
    const found = await get('/health/summary', signal);
    if (!found.state) return { ...unsupported, pins: found.pins };
    const pins = await filesOf(found.problems.flatMap(({ examples }) => examples ?? []), signal);
    for (const problem of found.problems) problem.names = problem.examples?.map((cid) => labelOf(pins.get(cid)));
    return found;
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    return error.code === 404 ? unsupported : unknownHealth(error.message);
  }
}

/** Renders the overall state with the notes on incomplete counts. @param {Health} health */
export function banner({ state, notes, archived_at: archivedAt }) {
  const [kind, text] = STATES[state] ?? ['', 'Health unknown'];
  return el('div', { class: `health ${kind}`, 'data-health': state }, el('strong', {}, text), notes.map((one) => el('p', {}, one)),
    archivedAt && el('p', {}, 'Last good archive run: ', time(archivedAt)));
}

/** @param {Problem[]} problems */
export function problemList(problems) {
  return problems.length > 0 && el('ul', { class: 'plain card' }, problems.map((problem) => el('li', { 'data-problem': problem.kind },
    el('p', {}, label(SEVERITIES[problem.severity] ?? '', problem.severity), problem.message),
    el('p', { class: 'examples' },
      problem.peer && peerLink(problem.peer, problem.peer_name),
      (problem.examples ?? []).map((cid, n) => nameAndCid(cid, problem.names?.[n] ?? ''))),
    nextSteps(problem))));
}

/** Renders a capacity bar. @param {{ used_bytes: number | null, total_bytes: number | null }} disk */
export function capacity({ used_bytes: used, total_bytes: total }) {
  if (total === 0) return 'no space';
  if (typeof used !== 'number' || !total) return 'unknown';
  const text = `${size(used)} of ${size(total)} (${number(Math.round((100 * used) / total))}%)`;
  return el('span', {}, el('meter', { value: used / total, low: 0.8, high: 0.9, optimum: 0, 'aria-label': 'Used space' }), ` ${text}`);
}

/** @param {import('./types.js').PeerHealth} peer @param {boolean} [isDrainDone] */
export function peerState(peer, isDrainDone) {
  const state = !peer.online ? label('bad', 'offline') : peer.daemon_up === false ? label('bad', 'IPFS daemon offline') : label('good', 'online');
  return [state, peer.drained && label('busy', isDrainDone ? 'drained' : 'draining')];
}

/** @param {import('./types.js').PeerHealth | undefined} peer */
export function buildOf(peer) {
  return peer?.build ?? (peer?.online ? 'Go or older peer' : 'unknown');
}
