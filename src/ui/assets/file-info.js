// @ts-check
// What the peer knows about the content of pins without reading it: file names, kinds, sizes and fetch progress.

import { Refused, collect, get } from './api.js';

/** @typedef {import('./types.js').FilePin} FilePin */

/** Number of CIDs per request. A URL is limited to about 4,000 characters. */
const CIDS_PER_REQUEST = 25;

/** Maximum number of remembered labels. */
const MAX_LABELS = 2000;

/** The labels of the pins that this tab has seen, by CID, oldest first. @type {Map<string, string>} */
const labels = new Map();

/**
 * Remembers a pin's label, because events and the results of a restore have no file names.
 * @param {{ cid: string, name: string, file?: { name: string } | null }} pin
 */
export function rememberLabel(pin) {
  labels.delete(pin.cid);
  if (labelOf(pin)) labels.set(pin.cid, labelOf(pin));
  const [oldest] = labels.keys();
  if (oldest && labels.size > MAX_LABELS) labels.delete(oldest);
}

/** Returns a pin's name, or else the label with which this tab last saw it. @param {{ cid?: string, name?: string }} pin */
export function lastLabel({ cid = '', name }) {
  return name || labels.get(cid) || '';
}

/** Splits CIDs into comma-separated lists that fit into a URL. @param {string[]} cids */
export function batches(cids) {
  return Array.from({ length: Math.ceil(cids.length / CIDS_PER_REQUEST) }, (_, n) => cids.slice(n * CIDS_PER_REQUEST, (n + 1) * CIDS_PER_REQUEST).join(','));
}

/** Returns a pin's name, or else the name of its file. @param {{ name: string, file?: { name: string } | null } | undefined} pin */
export function labelOf(pin) {
  return pin?.name || pin?.file?.name || '';
}

/** Prefix of the metadata keys that list the names of a pin's uploads. */
export const NAME_PREFIX = 'pinned-as:';

/** @typedef {{ name: string, metadata?: Record<string, string> | null, file?: import('./types.js').FileInfo | null }} NamedPin */

/** Returns the names under which a pin's content was uploaded. @param {NamedPin} pin */
export function namesOf({ name, metadata, file }) {
  const keys = Object.keys(metadata ?? {}).filter((key) => key.startsWith(NAME_PREFIX));
  const listed = keys.map((key) => key.slice(NAME_PREFIX.length));

  // A single file name belongs to the upload that has named the pin.
  const files = file?.name ? [file.name, ...(file.other_names ?? [])] : [];
  const implied = !listed.length && (!name || files.length > 1) ? files : [];
  return [...new Set([...listed, ...implied, name])].filter(Boolean);
}

/** Returns the names that share a pin, if there are several. @param {NamedPin | undefined} pin */
export function sharedNames(pin) {
  const names = pin ? namesOf(pin) : [];
  return names.length > 1 ? names : [];
}

/**
 * Fetches pins with their file details, by CID. Views use them only to annotate CIDs, so a refusal leaves them out.
 * @param {string[]} cids @param {AbortSignal} signal
 */
export async function filesOf(cids, signal) {
  /** @type {Map<string, FilePin>} */
  const found = new Map();
  try {
    for (const some of batches([...new Set(cids)])) {
      for (const pin of await collect(`/files?cids=${some}`, signal)) {
        found.set(pin.cid, pin);
        rememberLabel(pin);
      }
    }
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
  }
  return found;
}

/** Fetches how far each peer is with fetching a pin, in percent, if it knows. @param {string} cid @param {AbortSignal} signal */
export async function percentages(cid, signal) {
  /** @type {{ peer: string, percent: number | null }[]} */
  const peers = await get(`/pins/${encodeURIComponent(cid)}/fetching?percent=true`, signal).catch((error) => {
    // The pin may have been removed meanwhile.
    if (error instanceof Refused) return [];
    throw error;
  });
  return new Map(peers.flatMap(({ peer, percent }) => (typeof percent === 'number' ? [[peer, percent]] : [])));
}
