// @ts-check
// The peer's health summary, from which the header and every view take the cluster's state.

import { Refused, get, isAbort, withDeadline } from './api.js';
import { el, errorText, fill, label, number, renewing, set } from './dom.js';
import { filesOf, labelOf } from './file-info.js';
import { size } from './values.js';

/** @typedef {import('./types.js').Health} Health */

/** How long the peer may take to report on its health, in milliseconds. */
export const HEALTH_TIMEOUT = 20000;

/** How old the health in the header may become, in milliseconds. */
const CHECK_EVERY = 5000;

/** @type {Record<string, [string, string]>} */
const STATES = {
  healthy: ['good', 'Healthy'],
  degraded: ['busy', 'Degraded'],
  data_unavailable: ['bad', 'Files unavailable'],
};

/** The summary that was fetched last, by the header or by a view. @type {Health | null} */
let latest = null;
let fetchedAt = -Infinity;

/** Dispatches `change` when a summary has arrived. */
export const healthChanges = new EventTarget();

export function latestHealth() {
  return latest;
}

/** Returns the colour and the name of the cluster's state. @param {Health} health @returns {[string, string]} */
export function stateOf({ state }) {
  return STATES[state] ?? ['', 'Health unknown'];
}

/** @param {string} reason @returns {Health} */
function unknownHealth(reason) {
  return { state: 'unknown', problems: [], headlines: [], peers: [], pins: null, used_bytes: null, total_bytes: null, notes: [reason] };
}

/** Fetches the summary, and shows its state in the header. The state is unknown if the peer provides none. @param {AbortSignal} signal */
export async function health(signal) {
  const found = await withDeadline(HEALTH_TIMEOUT, signal, readHealth).catch((error) => {
    if (isAbort(error)) throw error;
    return unknownHealth(errorText(error));
  });
  latest = found;
  fetchedAt = performance.now();

  const [kind, text] = stateOf(found);
  const badge = /** @type {HTMLElement} */ (document.getElementById('health'));
  set(badge, 'class', `badge ${kind}`);
  fill(badge, text);
  healthChanges.dispatchEvent(new Event('change'));
  return found;
}

/** @param {AbortSignal} signal @returns {Promise<Health>} */
async function readHealth(signal) {
  const unsupported = unknownHealth('This peer does not report the health of the cluster.');
  try {
    /** @type {Health} */
    const found = await get('/health/summary?headlines=true', signal);
    if (!found.state) return { ...unsupported, pins: found.pins };

    found.headlines ??= [];
    const pins = await filesOf(found.headlines.flatMap(({ examples }) => examples), signal);
    for (const headline of found.headlines) headline.names = headline.examples.map((cid) => labelOf(pins.get(cid)));
    return found;
  } catch (error) {
    if (error instanceof Refused && error.code === 404) return unsupported;
    throw error;
  }
}

/** Fetches the summary for the header. */
export const renewHealth = renewing(new AbortController().signal, 1000, async () => {
  await health(new AbortController().signal);
});

/** Shows the health in the header, and fetches it whenever no view has done that for a while. */
export function watchHealth() {
  document.getElementById('health')?.toggleAttribute('hidden', false);
  setInterval(() => document.hidden || performance.now() - fetchedAt < CHECK_EVERY || renewHealth(), CHECK_EVERY);
  renewHealth();
}

/** Renders a capacity bar. @param {{ used_bytes: number | null, total_bytes: number | null }} disk */
export function capacity({ used_bytes: used, total_bytes: total }) {
  if (total === 0) return 'no space';
  if (typeof used !== 'number' || !total) return '–';
  const percent = `${number(Math.round((100 * used) / total))}%`;
  const bar = el('meter', { value: used / total, low: 0.8, high: 0.9, optimum: 0, 'aria-label': 'Used space', title: percent });
  return el('span', {}, bar, ` ${size(used)} of ${size(total)}`);
}

/** @param {import('./types.js').PeerHealth} peer @param {boolean} [isDrainDone] */
export function peerState(peer, isDrainDone) {
  const state = !peer.online ? label('bad', 'offline') : peer.daemon_up === false ? label('bad', 'IPFS daemon offline') : label('good', 'online');
  return [state, peer.drained && label('busy', isDrainDone ? 'drained' : 'draining')];
}
