// @ts-check
// The side panel of an item: its actions, its links, its versions and its copies.

import { isGuest, isLoopback, isPublisher, may, shareLink, siteAddress } from './about.js';
import { isAbort } from './api.js';
import { action, copy, el, errorText, fact, fill, label, named, renewing, time } from './dom.js';
import { savedName } from './download.js';
import { icon } from './icons.js';
import { ALL_VERBS, iconControl, itemButtons } from './item-buttons.js';
import { isAtTop, ownersOf } from './items.js';
import { decodePath } from './paths.js';
import { pinStatus } from './pin-status.js';
import { activeLinks, endLink, isLinkInto } from './share.js';
import { size } from './values.js';
import { versionList } from './versions.js';

/** @typedef {import('./items.js').Item} Item */

/**
 * The colour of each state of a followed source.
 * @type {Record<string, string>}
 */
const FOLLOW_COLOURS = { up_to_date: 'good', refused: 'bad', failed: 'bad' };

/**
 * Creates the panel of one item. `update` gives it a newer state of that item.
 * @param {Item} first
 * @param {() => void} close
 * @param {Pick<import('./types.js').View, 'signal' | 'onEvent'>} view
 */
export function panel(first, close, view) {
  const { signal } = view;
  let item = first;
  const title = el('h2', { class: 'entry', id: 'panel-title' });
  const buttons = el('p', { class: 'actions' });
  const facts = el('dl', { class: 'facts' });
  const links = el('div');
  const versions = el('div');
  const status = isGuest() || isPublisher() ? null : pinStatus(() => item, view);

  const node = el(
    'aside',
    { class: 'panel', 'aria-labelledby': 'panel-title', tabindex: -1 },
    el('div', { class: 'top' }, title, iconControl('button', 'Close details', { onclick: close })),
    buttons,
    facts,
    !isPublisher() && el('section', {}, el('h3', {}, 'Sharing'), links),
    el('section', {}, el('h3', {}, 'Versions'), versions),
    status && el('section', {}, el('h3', {}, 'Copies'), status.node),
  );
  node.addEventListener('keydown', (event) => {
    if (event.key !== 'Escape') return;
    event.stopPropagation();
    close();
  });

  const renew = renewing(signal, 300, async () => {
    await Promise.all([
      fillWhenRead(links, sharing(item, signal)),
      fillWhenRead(versions, versionList(item, signal)),
    ]);
  });

  /** @param {Item} newer */
  function update(newer) {
    item = newer;
    fill(title, icon(item.kind, item.name), named(item.name));
    const current = () => [item];
    fill(buttons, itemButtons(ALL_VERBS, current, signal));
    fill(facts, ...describe(item));
    renew.now();
    status?.renew();
  }

  return { node, update };
}

/**
 * @param {HTMLElement} node
 * @param {Promise<HTMLElement[]>} content
 */
async function fillWhenRead(node, content) {
  try {
    fill(node, await content);
  } catch (error) {
    if (!isAbort(error)) fill(node, el('p', { class: 'reason' }, errorText(error)));
  }
}

/** @param {Item} item */
function describe(item) {
  const { pin, published } = item.top;
  const owners = ownersOf(pin);
  const copyCid = iconControl('button', 'Copy CID', {
    'data-cid': item.cid,
    onclick: () => copy(item.cid, 'The CID is in the clipboard.'),
  });
  const cid = el('div', { class: 'copyable' }, el('span', { class: 'cid' }, item.cid), copyCid);
  return [
    fact('Size', item.size === null ? 'unknown' : size(item.size)),
    item.time ? fact('Changed', time(item.time)) : [],
    owners.length ? fact('From', owners.join(', ')) : [],
    published?.follows ? fact('Follows', followState(published.follows)) : [],
    fact('CID', cid),
  ];
}

/** @param {import('./types.js').FollowStatus} follows */
function followState({ source, state, detail, checked_at }) {
  return el(
    'div',
    {},
    `${source} `,
    label(FOLLOW_COLOURS[state] ?? 'busy', state.replaceAll('_', ' ')),
    checked_at && el('div', { class: 'soft' }, 'checked ', time(checked_at)),
    detail && el('p', { class: 'reason' }, detail),
  );
}

/**
 * @param {Item} item
 * @param {AbortSignal} signal
 */
async function sharing(item, signal) {
  if (isPublisher()) return [];

  const own = (await activeLinks(signal)).filter((link) => isLinkTo(link, item));
  const rows = own.map((link) => {
    const end = may('admin') && action('End link', null, () => endLink(link, item.name));
    const text = el('span', {}, 'A link ends ', time(link.expires_at));
    return el('li', { 'data-link': link.id }, text, end);
  });

  const parts = [
    rows.length > 0 && el('ul', { class: 'plain versions' }, rows),
    !rows.length && may('admin') && el('p', { class: 'soft' }, '“Share” creates a link that ends.'),
    lastingLink(item),
  ];
  return parts.filter((part) => part instanceof HTMLElement);
}

/**
 * @param {import('./types.js').Token} link
 * @param {Item} item
 */
function isLinkTo(link, item) {
  const { id, published } = item.top;
  const [root, ...segments] = (link.share ?? '').split('/');
  const isInTop = published ? isLinkInto(link, published) : root === id;
  return isInTop && decodePath(segments.join('/')) === decodePath(item.segments.join('/'));
}

/**
 * Renders the buttons for the address of an item's CID, which never ends.
 * @param {Item} item
 */
function lastingLink(item) {
  const { href, isGateway } = shareLink(item.cid, item.kind === 'file' ? savedName(item) : '');
  let reach = 'It leads to the gateway, and cannot be ended.';
  if (!isGateway) reach = 'It works for people who may read all files in this web UI.';
  if (isLoopback(new URL(href).hostname)) reach = 'It works only on this machine.';

  const { published } = item.top;
  const site = isAtTop(item) && published ? siteAddress(published) : null;
  const target = site ?? (isGateway ? href : null);
  const attributes = {
    class: 'button',
    href: target,
    target: '_blank',
    rel: 'noopener noreferrer',
  };
  const onclick = () => copy(href, `The link is in the clipboard. ${reach}`);
  return el(
    'p',
    { class: 'actions' },
    el('button', { 'data-href': href, onclick }, 'Copy IPFS link'),
    target && el('a', attributes, site ? 'Open the site' : 'Open'),
  );
}
