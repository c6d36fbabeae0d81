// @ts-check
// The Shared page: the links that work, and the sites that this peer serves.

import { may, siteHosts } from './about.js';
import { action, el, fill, named, poll, short, table, time } from './dom.js';
import { filesOf, labelOf } from './file-info.js';
import { decodePath, encodeName, printable } from './paths.js';
import { activeLinks, endLink, isLinkInto } from './share.js';
import { publishedNames } from './sources.js';

/** @typedef {{ link: import('./types.js').Token, name: string, place: string }} Row */

/** @param {import('./types.js').View} view */
export function shared(view) {
  const heads = ['Name', 'Created', 'Ends', ...(may('admin') ? ['Action'] : [])];
  /** @param {Row} row */
  const keyOf = ({ link }) => link.id;
  const list = table('Links', heads, keyOf, (row) => cells(row, renew.now).slice(0, heads.length));
  list.node.classList.add('compact');
  fill(view.root, el('h1', {}, 'Shared'), list.node, sites());

  const renew = poll(view, 10000, async () => {
    const links = await activeLinks(view.signal);
    const roots = links.map(({ share = '' }) => share.split('/')[0] ?? '');
    const pins = await filesOf(roots.filter(isCidOfLink), view.signal);
    const folders = await publishedNames(view.signal);

    links.sort((a, b) => Date.parse(b.created_at) - Date.parse(a.created_at));
    const rows = links.map((link) => toRow(link, pins, folders));
    list.draw(rows, 'Nothing is shared. To create a link, choose “Share” on a file or folder.');
  });
}

/**
 * A link that follows a folder starts with its name, and any other with a CID.
 * @param {string} root
 */
function isCidOfLink(root) {
  return /^(Qm\w{44}|baf[a-z2-7]{50,})$/.test(root);
}

/**
 * @param {import('./types.js').Token} link
 * @param {Map<string, import('./types.js').FilePin>} pins
 * @param {import('./types.js').PublishedName[]} folders
 * @returns {Row}
 */
function toRow(link, pins, folders) {
  const [root = '', ...segments] = (link.share ?? '').split('/');
  const folder = folders.find((published) => isLinkInto(link, published));
  const top = folder?.name || labelOf(pins.get(root)) || (isCidOfLink(root) ? short(root) : root);

  const names = [top, ...segments.map(decodePath)].map(printable);
  return { link, name: names.at(-1) ?? '', place: names.slice(0, -1).join(' / ') };
}

/**
 * @param {Row} row
 * @param {() => void} renew
 */
function cells({ link, name, place }, renew) {
  const end = action('End link', renew, () => endLink(link, name), 'danger');
  end.ariaLabel = `End link to ${name}`;
  return [
    [
      el('a', { href: `#/files/${link.share}` }, named(name)),
      place && el('div', { class: 'soft' }, 'in ', el('bdi', {}, place)),
    ],
    [el('span', { class: 'narrow' }, 'created '), time(link.created_at)],
    [el('span', { class: 'narrow' }, 'ends '), link.expires_at ? time(link.expires_at) : 'never'],
    end,
  ];
}

function sites() {
  const items = siteHosts().map(({ host, name, href }) =>
    el(
      'li',
      {},
      el('a', { href, target: '_blank', rel: 'noopener noreferrer' }, host),
      ' shows ',
      el('a', { href: `#/files/${encodeName(name)}?details` }, name),
    ),
  );
  return items.length ? [el('h2', {}, 'Sites'), el('ul', { class: 'plain card' }, items)] : [];
}
