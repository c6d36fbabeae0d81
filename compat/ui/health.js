// @ts-check
// The peer's health summary, from which every view takes the cluster's state and problems.

import { Refused, get } from './api.js';
import { cidLink, el, label, number, peerLink, size } from './dom.js';

/** @typedef {import('./types.js').Health} Health */

/** @type {Record<string, [string, string]>} */
const STATES = {
  healthy: ['good', 'Healthy'],
  degraded: ['busy', 'Degraded'],
  data_unavailable: ['bad', 'Data unavailable'],
};

/** @type {Record<string, string>} */
const SEVERITIES = { critical: 'bad', warning: 'busy' };

/** For each kind of problem, the view that has the details and the text of the link to it. @type {Record<string, [string, string]>} */
const VIEWS = {
  pins_unavailable: ['#/replicas', 'Show all affected pins'],
  pins_under_replicated: ['#/replicas', 'Show all affected pins'],
  pins_in_one_zone: ['#/replicas', 'Show all affected pins'],
  pins_failing: ['#/errors', 'Show the failed pins'],
  pins_fetching: ['#/pins?state=queued%2Cpinning', 'Show the pins being fetched'],
  peer_offline: ['#/replicas', 'Check the replicas'],
  daemon_down: ['#/replicas', 'Check the replicas'],
  disk_full: ['#/replicas', 'Plan a rebalance'],
  quorum_lost: ['#/peers', 'Show the peers'],
  repair_paused: ['#/peers', 'Show the peers'],
  rebalance_running: ['#/replicas', 'Show the moves'],
};

/** @param {string} kind */
function viewLink(kind) {
  const view = VIEWS[kind];
  return view && el('a', { href: view[0] }, view[1]);
}

/** @param {string} reason @returns {Health} */
export function unknownHealth(reason) {
  return { state: 'unknown', problems: [], peers: [], pins: null, used_bytes: null, total_bytes: null, notes: [reason] };
}

/** Fetches the summary. The state is unknown if the peer does not provide one. @param {AbortSignal} signal */
export async function health(signal) {
  const unsupported = unknownHealth('This peer does not report the health of the cluster.');
  try {
    /** @type {Health} */
    const found = await get('/health/summary', signal);
    return found.state ? found : { ...unsupported, pins: found.pins };
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    return error.code === 404 ? unsupported : unknownHealth(error.message);
  }
}

/** Renders the overall state with the notes on incomplete counts. @param {Health} health */
export function banner({ state, notes }) {
  const [kind, text] = STATES[state] ?? ['', 'Health unknown'];
  return el('div', { class: `health ${kind}`, 'data-health': state }, el('strong', {}, text), notes.map((one) => el('p', {}, one)));
}

/** @param {import('./types.js').Problem[]} problems */
export function problemList(problems) {
  return problems.length > 0 && el('ul', { class: 'plain card' }, problems.map((problem) => el('li', { 'data-problem': problem.kind },
    el('p', {}, label(SEVERITIES[problem.severity] ?? '', problem.severity), problem.message),
    el('p', { class: 'actions' },
      problem.peer && peerLink(problem.peer, problem.peer_name),
      (problem.examples ?? []).map(cidLink),
      viewLink(problem.kind)),
    problem.command && el('p', { class: 'soft' }, 'Next step: ', el('code', {}, problem.command)))));
}

/** Renders a capacity bar. @param {{ used_bytes: number | null, total_bytes: number | null }} disk */
export function capacity({ used_bytes: used, total_bytes: total }) {
  if (typeof used !== 'number' || !total) return 'unknown';
  const text = `${size(used)} of ${size(total)} (${number(Math.round((100 * used) / total))}%)`;
  return el('span', {}, el('meter', { value: used / total, low: 0.8, high: 0.9, optimum: 0, 'aria-label': 'Used space' }), ` ${text}`);
}

/** @param {import('./types.js').PeerHealth} peer */
export function peerState(peer) {
  const state = !peer.online ? label('bad', 'offline') : peer.daemon_up === false ? label('bad', 'IPFS daemon down') : label('good', 'up');
  return [state, peer.drained && label('busy', 'drained')];
}

/** @param {import('./types.js').PeerHealth | undefined} peer */
export function buildOf(peer) {
  return peer?.build ?? (peer?.online ? 'Go or older peer' : 'unknown');
}
