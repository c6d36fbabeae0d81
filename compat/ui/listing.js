// @ts-check
// Pagination of the pinset. The peer searches and sorts, so the browser usually holds only the visible page.

import { Refused, get, lines, page } from './api.js';

/** @typedef {import('./types.js').Pin} Pin */
/** @typedef {import('./types.js').GlobalPinInfo} GlobalPinInfo */
/** @typedef {import('./types.js').PinInfo} PinInfo */

/**
 * @typedef {object} Row
 * @property {string} cid
 * @property {string} name
 * @property {string} created
 * @property {string} wanted The replication factor, formatted for display.
 * @property {Record<string, PinInfo> | null} peers
 */

/**
 * @typedef {object} Query
 * @property {string} text A substring of the name or metadata, a `key=value` pair, or the start of a CID.
 * @property {string} peer The ID of a peer to which the pins are allocated, or empty for all.
 * @property {string} state Comma-separated statuses, or empty for all.
 * @property {'' | 'name' | '-created' | 'created'} order The sort order. Empty means storage order.
 */

/**
 * One page of rows. `total` counts all pages, if known.
 * @typedef {{ rows: Row[], isLast: boolean, total?: number }} Page
 */

/**
 * Loads page `n`; earlier pages must have been loaded before. `isTurn` is true if the user only turned the page, so
 * cached results can be reused.
 * @typedef {(n: number, signal: AbortSignal, isTurn: boolean) => Promise<Page>} Pages
 */

/** Number of pins per page. */
export const PAGE_ROWS = 50;

/** Maximum number of queued or failed pins, which are loaded all at once. */
export const MAX_LISTED = 10000;

/** Number of CIDs per status request. A URL is limited to about 4,000 characters. */
const CIDS_PER_REQUEST = 25;

/** @type {Record<string, (a: Row, b: Row) => number>} */
const ORDERS = {
  name: (a, b) => a.name.localeCompare(b.name),
  '-created': (a, b) => Date.parse(b.created) - Date.parse(a.created),
  created: (a, b) => Date.parse(a.created) - Date.parse(b.created),
};

/** @param {Pin | GlobalPinInfo} pin @returns {Row} */
function toRow(pin) {
  const { cid, name } = pin;
  if ('peer_map' in pin) {
    const wanted = pin.allocations?.length ? String(pin.allocations.length) : 'everywhere';
    return { cid, name, created: pin.created, wanted, peers: pin.peer_map };
  }
  const { replication_factor_min: min, replication_factor_max: max } = pin;
  const wanted = max < 0 ? 'everywhere' : min === max ? String(max) : `${min} to ${max}`;
  return { cid, name, created: pin.timestamp, wanted, peers: null };
}

/** Returns whether the text looks like a complete CID. @param {string} text */
function isCid(text) {
  return /^(Qm[1-9A-HJ-NP-Za-km-z]{44}|[bzkfFuB][0-9A-Za-z_-]{40,})$/.test(text);
}

/** @param {Query} query @returns {Pages} */
export function pages(query) {
  if (isCid(query.text)) return one(query);
  // The peer can list queued and failed pins cheaply. Other searches use server-side pagination.
  return /error|queued/.test(query.state) ? few(query) : many(query);
}

/** Looks up a single pin by its CID. @param {Query} query @returns {Pages} */
function one({ text: cid, state }) {
  return async (_, signal) => {
    if (state) {
      const { items } = await page(`/pins?cids=${cid}`, signal);
      const wanted = state.split(',');
      /** @param {GlobalPinInfo} info */
      const isWanted = (info) => Object.values(info.peer_map ?? {}).some(({ status }) => wanted.some((one) => status === one || status.endsWith(`_${one}`)));
      return { rows: items.filter(isWanted).map(toRow), isLast: true };
    }
    try {
      return { rows: [toRow(await get(`/allocations/${cid}`, signal))], isLast: true };
    } catch (error) {
      if (error instanceof Refused && error.code === 404) return { rows: [], isLast: true };
      throw error;
    }
  };
}

/** Loads all pins with a rare status and paginates in the browser. @param {Query} query @returns {Pages} */
function few({ text, state, order, peer }) {
  const part = text.toLowerCase();
  /** @param {GlobalPinInfo} pin */
  const matches = (pin) => !part || pin.name.toLowerCase().includes(part) || pin.cid.startsWith(text)
    || Object.entries(pin.metadata ?? {}).some(([key, value]) => `${key}=${value}`.toLowerCase() === part);
  /** @type {Row[]} */
  let rows = [];
  return async (n, signal, isTurn) => {
    if (!isTurn) {
      /** @type {Row[]} */
      const found = [];
      /** @type {AsyncGenerator<GlobalPinInfo, void, void>} */
      const pins = lines(`/pins?filter=${state}`, signal);
      for await (const pin of pins) {
        if (matches(pin) && (!peer || pin.allocations?.includes(peer))) found.push(toRow(pin));
        if (found.length === MAX_LISTED) break;
      }
      const compare = ORDERS[order];
      rows = compare ? found.sort(compare) : found;
    }
    const end = (n + 1) * PAGE_ROWS;
    return { rows: rows.slice(n * PAGE_ROWS, end), isLast: end >= rows.length, total: rows.length };
  };
}

/** Paginates on the server, for results of any size. @param {Query} query @returns {Pages} */
function many({ text, state, order, peer }) {
  const conditions = new URLSearchParams({ filter: state || 'pin,meta-pin', limit: String(PAGE_ROWS) });
  if (order) conditions.set('sort', order);
  const at = text.indexOf('=');
  if (at > 0) conditions.set(`meta-${text.slice(0, at)}`, text.slice(at + 1));
  else if (text) conditions.set('text', text);
  if (peer) conditions.set('peer', peer);
  /** The cursor of each page. @type {string[]} */
  const cursors = [''];
  return async (n, signal) => {
    for (;;) {
      const cursor = cursors[n];
      if (cursor === undefined) return { rows: [], isLast: true };
      if (cursor) conditions.set('cursor', cursor);
      else conditions.delete('cursor');
      const { items, next } = await page(`${state ? '/pins' : '/allocations'}?${conditions}`, signal);
      cursors.length = n + 1;
      if (next && !items.length) {
        // The peer reached its scan limit without a match, so continue from its cursor.
        cursors[n] = next;
        continue;
      }
      if (next) cursors.push(next);
      return { rows: items.map(toRow), isLast: !next };
    }
  };
}

/**
 * Fetches the status of the given pins on all peers.
 * @param {string[]} cids
 * @param {AbortSignal} signal
 * @param {(info: GlobalPinInfo) => void} onInfo
 */
export async function states(cids, signal, onInfo) {
  for (let n = 0; n < cids.length; n += CIDS_PER_REQUEST) {
    const some = cids.slice(n, n + CIDS_PER_REQUEST).join(',');
    /** @type {AsyncGenerator<GlobalPinInfo, void, void>} */
    const infos = lines(`/pins?cids=${some}`, signal);
    for await (const info of infos) onInfo(info);
  }
}
