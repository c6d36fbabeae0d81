// @ts-check
// Claims: the parties that need a pin, each with its own options.

import { Refused, get, request } from './api.js';
import { el, errorText, named, number, time } from './dom.js';
import { NAME_PREFIX, labelOf, namesOf, sharedNames } from './file-info.js';
import { isSomebodysFile, ownersLabel } from './items.js';

/** @typedef {import('./types.js').Claim} Claim */

/** Maximum number of parties that a confirmation names. */
const MAX_NAMED = 10;

/** Returns whether the cluster uses a metadata key to record claims or names. @param {string} key */
export function isInternalKey(key) {
  return key.startsWith('pinned-for:') || key.startsWith(NAME_PREFIX) || key === 'pinned-review';
}

/** Returns the metadata entries without the internal ones. @param {Record<string, string> | null} metadata */
export function visibleMetadata(metadata) {
  return Object.entries(metadata ?? {}).filter(([key]) => !isInternalKey(key));
}

/**
 * Fetches the claims on a pin. An edit changes the first one. There are none if the CID is not pinned.
 * @param {string} cid
 * @param {AbortSignal} [signal]
 * @returns {Promise<Claim[]>}
 */
export async function claimsOf(cid, signal) {
  try {
    return await get(`/pins/${encodeURIComponent(cid)}/claims`, signal);
  } catch (error) {
    if (error instanceof Refused && error.code === 404) return [];
    throw error;
  }
}

/** Returns the claims of all parties except the users. @param {Claim[]} claims */
export function otherClaims(claims) {
  return claims.filter((claim) => claim.kind !== 'users');
}

/** Returns whether a claim is a version of a published name, which an unpin does not end. @param {Claim} claim */
function isVersion(claim) {
  return claim.kind === 'name';
}

/**
 * Returns whether a pin is still there after an unpin, which does not end every claim. Returns null if the check fails.
 * @param {string} cid
 */
export function isKept(cid) {
  return claimsOf(cid).then((claims) => claims.length > 0, () => null);
}

/**
 * Returns the name that the list shows, if that is one of the pin's own names, or else an empty string.
 * @param {import('./types.js').FilePin | undefined} pin
 */
export function removableName(pin) {
  const name = labelOf(pin);
  const isFile = pin !== undefined && isSomebodysFile(pin);
  return isFile && name === ownersLabel(pin) && namesOf(pin).includes(name) ? name : '';
}

/**
 * Removes a pin by the name that the list shows. Returns false if only that name goes, because the pin has another.
 * @param {string} cid
 * @param {import('./types.js').FilePin | undefined} pin
 */
export async function unpinByName(cid, pin) {
  const route = `/pins/${encodeURIComponent(cid)}`;
  const name = removableName(pin);

  await request('DELETE', name ? `${route}/names?${new URLSearchParams({ name })}` : route);
  return !name || !sharedNames(pin).length;
}

/** Renders the section "Needed by", unless only the users need the pin. @param {Claim[]} claims */
export function neededBy(claims) {
  if (!otherClaims(claims).length) return [];
  return [el('h4', {}, 'Needed by'), el('ul', { class: 'plain claims' }, claims.map((claim) => el('li', {},
    el('strong', {}, el('bdi', {}, claim.kind === 'users' ? 'You' : claim.description)), claim.name && [' as ', named(claim.name)],
    el('div', { class: 'soft' }, `${copies(claim)}; `, claim.expire_at.startsWith('0001-') ? 'no expiry' : ['expires ', time(claim.expire_at)]))))];
}

/** @param {Claim} claim */
function copies({ replication_factor_min: min, replication_factor_max: max }) {
  if (min < 0 || max < 0) return 'a copy on every peer';
  if (!min && !max) return 'any number of copies';
  const count = !max ? `at least ${min}` : !min ? `up to ${max}` : min === max ? max : `${min} to ${max}`;
  return `${count} ${(max || min) === 1 ? 'copy' : 'copies'}`;
}

/**
 * Returns the sentences that tell who else needs pins that the user is about to remove, or an empty string.
 * @param {string[]} cids
 * @param {boolean} sparesGuests
 * @param {AbortSignal} signal
 */
export async function removalWarning(cids, sparesGuests, signal) {
  /** @type {Claim[][]} */
  let shared;
  try {
    shared = (await Promise.all(cids.map((cid) => claimsOf(cid, signal)))).map(otherClaims).filter((claims) => claims.length);
  } catch (error) {
    signal.throwIfAborted();
    return `The check for who else needs it failed (${errorText(error)}). `;
  }
  const nPublished = shared.filter((claims) => claims.some(isVersion)).length;
  const subjectOf = (/** @type {number} */ n) => (cids.length === 1 ? 'It is' : `${number(n)} of them ${n === 1 ? 'is' : 'are'}`);
  const kept = nPublished ? `${subjectOf(nPublished)} published. A version stays as long as its folder or site keeps it. ` : '';
  shared = shared.map((claims) => claims.filter((claim) => !isVersion(claim))).filter((claims) => claims.length);
  if (!shared.length) return kept;
  const parties = [...new Set(shared.flat().map((claim) => claim.description))];
  const more = parties.length > MAX_NAMED ? `; and ${number(parties.length - MAX_NAMED)} more` : '';
  const effect = sparesGuests ? 'Friends keep their copies. Programs do only if they use another name.' : 'This removes it for them too.';
  return `${subjectOf(shared.length)} needed by ${parties.slice(0, MAX_NAMED).join('; ')}${more}. ${effect} ${kept}`;
}
