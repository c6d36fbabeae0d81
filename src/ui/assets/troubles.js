// @ts-check
// Collects the failed pins of all peers and groups them by cause.

import { linesWithGaps } from './api.js';

/** @typedef {import('./types.js').GlobalPinInfo} GlobalPinInfo */

/** Maximum number of failed pins that are read. Any further ones are not shown. */
export const MAX_LOOKED_AT = 20000;

/**
 * The pins and peers that share one cause of failure.
 * @typedef {object} Group
 * @property {string} key
 * @property {string} code
 * @property {string} reason
 * @property {Set<string>} peers The names of the affected peers.
 * @property {Map<string, string>} pins The names of the affected pins, by CID.
 */

/**
 * @param {AbortSignal} signal
 * @param {(n: number) => void} onProgress
 */
export async function troubles(signal, onProgress) {
  /** @type {Map<string, Group>} */
  const groups = new Map();
  let n = 0;
  let isWhole = true;
  let gap = '';
  /** @type {AsyncGenerator<GlobalPinInfo, void, void>} */
  const pins = linesWithGaps('/pins?failures=true', signal, (message) => { gap = message; });
  for await (const pin of pins) {
    if (n === MAX_LOOKED_AT) {
      isWhole = false;
      break;
    }
    n += 1;
    if (n % 1000 === 0) onProgress(n);
    for (const [peer, { status, peername }] of Object.entries(pin.peer_map ?? {})) {
      const failure = pin.failures?.[peer];
      if (!failure) continue;

      const key = `${status} ${failure.error}`;
      const reason = failure.error || status.replaceAll('_', ' ');
      /** @type {Group} */
      const group = groups.get(key) ?? { key, code: failure.code, reason, peers: new Set(), pins: new Map() };
      groups.set(key, group);
      group.peers.add(peername || peer);
      group.pins.set(pin.cid, pin.name);
    }
  }
  return { n, groups: [...groups.values()].sort((a, b) => b.pins.size - a.pins.size), isWhole, gap };
}
