// @ts-check
// Pagination of the pinset. The peer searches and sorts, so the browser usually holds only the visible page.

import { lines, page } from './api.js';
import { batches, rememberLabel } from './file-info.js';

/** @typedef {import('./types.js').FilePin} FilePin */
/** @typedef {import('./types.js').GlobalPinInfo} GlobalPinInfo */
/** @typedef {import('./types.js').PinInfo} PinInfo */

/**
 * @typedef {object} Row
 * @property {string} cid
 * @property {string} name
 * @property {string} created
 * @property {string[] | null} allocations
 * @property {number} [replication_factor_min]
 * @property {number} [replication_factor_max]
 * @property {string} [expires]
 * @property {Record<string, PinInfo> | null} peers
 * @property {import('./types.js').FileInfo | null} file
 * @property {number} [percent] How much of the content the slowest peer has fetched.
 */

/**
 * @typedef {object} Query
 * @property {string} text A substring of the name, the file name or the metadata, a `key=value` pair, or the start of a CID.
 * @property {string} peer The ID of a peer to which the pins are allocated, or empty for all.
 * @property {string} state Comma-separated statuses, or empty for all.
 * @property {string} order The sort order, as the REST API names it.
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

/** @type {Record<string, (a: Row, b: Row) => number>} */
const ORDERS = {
  name: (a, b) => a.name.localeCompare(b.name),
  '-created': (a, b) => Date.parse(b.created) - Date.parse(a.created),
  created: (a, b) => Date.parse(a.created) - Date.parse(b.created),
};

/** Returns whether a search by state can have this order. @param {string} order */
export function sortsStates(order) {
  return order in ORDERS;
}

/** @param {FilePin | GlobalPinInfo} pin @returns {Row} */
function toRow(pin) {
  const { cid, name, allocations } = pin;
  if ('peer_map' in pin) return { cid, name, allocations, created: pin.created, peers: pin.peer_map, file: null };

  rememberLabel(pin);
  const expires = pin.expire_at.startsWith('0001-') ? undefined : pin.expire_at;
  const { replication_factor_min, replication_factor_max } = pin;
  return { cid, name, allocations, replication_factor_min, replication_factor_max, created: pin.timestamp, expires, peers: null, file: pin.file };
}

/** Returns whether the text looks like a complete CID, in the alphabet that its prefix announces. @param {string} text */
export function isCid(text) {
  return /^(Qm[1-9A-HJ-NP-Za-km-z]{44}|ba[a-z2-7]{39,}|BA[A-Z2-7]{39,}|z[1-9A-HJ-NP-Za-km-z]{40,}|k[0-9a-z]{40,}|[fF]01[0-9a-fA-F]{38,}|uA[\w-]{39,})$/.test(text);
}

/** Returns whether the text searches for a `key=value` pair of metadata, and not in names. @param {string} text */
export function isPair(text) {
  return text.indexOf('=') > 0;
}

/** Returns the query parameter that searches for what the user has typed. @param {string} text @returns {Record<string, string>} */
function textCondition(text) {
  const at = text.indexOf('=');
  return isPair(text) ? { [`meta-${text.slice(0, at)}`]: text.slice(at + 1) } : text ? { text } : {};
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
    return { rows: (await page(`/files?cids=${cid}`, signal)).items.map(toRow), isLast: true };
  };
}

/** Loads all pins with a rare status and paginates in the browser. @param {Query} query @returns {Pages} */
function few({ text, state, order, peer }) {
  /** @type {Row[]} */
  let rows = [];
  return async (n, signal, isTurn) => {
    if (!isTurn) {
      /** @type {Row[]} */
      const found = [];
      /** @type {AsyncGenerator<GlobalPinInfo, void, void>} */
      const pins = lines(`/pins?${new URLSearchParams({ filter: state, ...textCondition(text) })}`, signal);
      for await (const pin of pins) {
        if (!peer || pin.allocations?.includes(peer)) found.push(toRow(pin));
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
  const conditions = new URLSearchParams({ filter: state || 'pin,meta-pin', limit: String(PAGE_ROWS), sort: order, ...textCondition(text) });
  if (peer) conditions.set('peer', peer);
  /** The cursor of each page. @type {string[]} */
  const cursors = [''];
  return async (n, signal) => {
    let cursor = cursors[n];
    if (cursor === undefined) return { rows: [], isLast: true };
    for (;;) {
      if (cursor) conditions.set('cursor', cursor);
      else conditions.delete('cursor');
      const { items, next } = await page(`${state ? '/pins' : '/files'}?${conditions}`, signal);
      // Continue if the peer reached its scan limit without a match.
      if (next && !items.length) {
        cursor = next;
        continue;
      }
      cursors.length = n + 1;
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
  for (const some of batches(cids)) {
    /** @type {AsyncGenerator<GlobalPinInfo, void, void>} */
    const infos = lines(`/pins?cids=${some}`, signal);
    for await (const info of infos) onInfo(info);
  }
}
