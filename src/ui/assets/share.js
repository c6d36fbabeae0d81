// @ts-check
// Creates, lists and ends the links that share one file or folder.

import { hasLinkAddress, hasScope, isLoopback } from './about.js';
import { address, get, Refused, request } from './api.js';
import { el, field, formDialog, showSecret, sure } from './dom.js';
import { announceChange, contentPath, isAtTop } from './items.js';
import { decodePath } from './paths.js';

/** @typedef {import('./items.js').Item} Item */
/** @typedef {import('./types.js').Token} Token */

const LIFETIMES = [
  ['1h', 'An hour'],
  ['24h', 'A day'],
  ['168h', 'A week'],
  ['720h', '30 days'],
  ['8760h', 'A year'],
];

export const HOW_TO_OPEN =
  'To let your network in, run “ipfs-cluster-service config set api.remote.listen_multiaddress ' +
  '/ip4/0.0.0.0/tcp/9093”, restart the peer, and create a new link.';

const ONLY_HERE = `It works only on this machine. ${HOW_TO_OPEN}`;

/** @param {Token} token */
export function isActive({ revoked_at, expires_at, ended }) {
  return !revoked_at && !ended && !(expires_at && Date.parse(expires_at) < Date.now());
}

/**
 * Returns whether a link starts at a folder, or at one of its versions.
 * @param {Token} link
 * @param {import('./types.js').PublishedName} published
 */
export function isLinkInto({ share = '' }, { name, versions }) {
  const root = decodePath(share.split('/')[0] ?? '');
  return root === name || versions.some(({ cid }) => cid === root);
}

/**
 * Fetches the links that work, if the user may list them.
 * @param {AbortSignal} [signal]
 * @returns {Promise<Token[]>}
 */
export async function activeLinks(signal) {
  if (!hasScope('admin')) return [];
  try {
    /** @type {Token[]} */
    const tokens = await get('/tokens', signal);
    return tokens.filter((token) => token.share && isActive(token));
  } catch (error) {
    const hasNoTokens = error instanceof Refused && error.code < 500;
    if (hasNoTokens) return [];
    throw error;
  }
}

/**
 * Asks for a lifetime, creates a link and shows it.
 * @param {Item} item
 */
export async function share(item) {
  const options = LIFETIMES.map(([value, text]) =>
    el('option', { value, selected: value === '168h' }, text),
  );
  const lifetime = el('select', { name: 'lifetime' }, options);
  const latest = el('input', { name: 'latest', type: 'checkbox', checked: true });
  const fields = [field('The link works for', lifetime)];
  const { published } = item.top;
  if (published) fields.push(el('label', { class: 'check' }, latest, 'Show later changes too'));

  const isOnlyHere = isLoopback(location.hostname) && !hasLinkAddress();
  let created = { link: '', warning: '' };
  const text = 'Whoever has the link can open this, and nothing else.';
  await formDialog(`Share “${item.name}”`, text, 'Create link', fields, async () => {
    const query = new URLSearchParams({ share: contentPath(item), 'expire-in': lifetime.value });
    query.set(isOnlyHere ? 'address' : 'reached-at', address('/'));
    if (isAtTop(item)) query.set('filename', item.name);
    if (published) query.set('published', published.name);
    if (published && latest.checked) query.set('latest', 'true');

    created = await (await request('POST', `/tokens?${query}`)).json();
    announceChange();
  });
  if (!created.link) return;

  const notes = [isOnlyHere && ONLY_HERE, created.warning && `Note that ${created.warning}.`];
  await showLink(created.link, notes.filter(Boolean).join(' '));
}

/**
 * @param {string} link
 * @param {string} warning
 */
async function showLink(link, warning) {
  const text = `Copy it now, because it is not shown again. You can end it under Shared. ${warning}`;
  const fields = [field('Link', secretField('link', link))];
  await showSecret('Your link', text, fields, { kind: 'link', value: link });
}

/**
 * Renders a text that the user is meant to copy.
 * @param {string} name
 * @param {string} value
 */
export function secretField(name, value) {
  const input = el('input', { name, value, readonly: true });
  input.addEventListener('focus', () => input.select());
  return input;
}

/**
 * @param {Token} link
 * @param {string} name The name of what it shares.
 */
export async function endLink(link, name) {
  const text = `Nobody can open “${name}” with this link afterwards.`;
  if (!(await sure('End this link?', text, 'End link'))) return;

  const response = await request('DELETE', `/tokens/${encodeURIComponent(link.id)}`);
  const { warning } = await response.json();
  announceChange();
  return `The link has ended. ${warning ?? ''}`;
}
