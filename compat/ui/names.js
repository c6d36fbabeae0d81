// @ts-check
// The views of published names: their list, and one name's versions with a rollback.

import { may, siteAddress } from './about.js';
import { Refused, get, request, visibleText } from './api.js';
import { action, cidLink, el, fill, label, named, number, poll, sure, table, time } from './dom.js';
import { filesOf } from './file-info.js';
import { size } from './values.js';

/** @typedef {import('./types.js').PublishedName} PublishedName */
/** @typedef {import('./types.js').NameVersion} NameVersion */

/** The events after which a name may have changed. */
const CHANGES = /^(pinned|unpinned|missed|started)$/;

/** The colour and the label of each state of a version. @type {Record<string, [string, string]>} */
const STATES = {
  current: ['good', 'current'],
  pending: ['busy', 'waiting for copies'],
  releasing: ['', 'being released'],
};

/** The colour of each state of a followed source. @type {Record<string, string>} */
const FOLLOW_COLOURS = { up_to_date: 'good', checking: 'busy', pending: 'busy', refused: 'bad', failed: 'bad' };

/** @param {import('./types.js').FollowStatus} follows */
function followState({ source, state }) {
  return [`Follows ${source} `, label(FOLLOW_COLOURS[state] ?? '', state.replaceAll('_', ' '))];
}

/** @param {PublishedName} published */
function siteLink(published) {
  const href = siteAddress(published);
  return href ? el('a', { href, target: '_blank', rel: 'noopener noreferrer' }, 'Open the site') : null;
}

/** @param {import('./types.js').View} view */
export function names(view) {
  const list = table('Published names', ['Name', 'Current version', 'CID', 'Published', 'Versions', 'Site'], (/** @type {PublishedName} */ one) => one.name,
    ({ name, current, versions, keep, follows }) => [
      [el('a', { href: `#/name/${encodeURIComponent(name)}` }, named(name)), follows && el('div', { class: 'soft' }, followState(follows))],
      [current ? `${current.version} ` : 'none yet ', versions.some(({ state }) => state === 'pending') && label('busy', 'update waiting for copies')],
      current ? cidLink(current.cid) : '–',
      time(current?.published_at),
      number(versions.length),
      siteLink({ name, current, versions, keep }) ?? '–',
    ]);
  view.root.append(el('h1', { class: 'hidden' }, 'Published names'), list.node,
    el('p', { class: 'soft' }, 'To publish a site, run ', el('code', {}, 'ipfs-cluster-ctl publish NAME PATH'), '.'));
  poll(view, 10000, async () => {
    try {
      list.draw(await get('/names', view.signal), 'Nothing is published yet.');
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      list.draw([], error.message);
    }
  }, CHANGES);
}

/** @param {import('./types.js').View} view */
export function publishedName(view) {
  const { root, signal, argument: name } = view;
  const path = `/names/${encodeURIComponent(name)}`;
  const status = el('p', { class: 'status', role: 'status' });
  const source = el('div');
  /** @type {Map<string, import('./types.js').FilePin>} */
  let pins = new Map();
  const heads = ['Version', 'State', 'Content', 'Size', 'Published', ...(!may('write') ? [] : ['Action'])];
  const list = table('Versions', heads, (/** @type {NameVersion} */ one) => one.id, (one) => {
    const bytes = pins.get(one.cid)?.file.size;
    const button = /^(previous|superseded)$/.test(one.state) && action('Roll back', renew, () => rollBack(one));
    if (button) button.setAttribute('aria-label', `Roll back to version ${one.version}`);
    return [`Version ${one.version}`, label(...STATES[one.state] ?? ['', one.state]), cidLink(one.cid),
      typeof bytes === 'number' ? size(bytes) : '–', time(one.published_at), button || '–'].slice(0, heads.length);
  });
  root.append(el('p', { class: 'crumbs' }, el('a', { href: '#/names' }, 'All published names')), el('h1', { dir: 'auto' }, visibleText(name) || 'No name'), status, source, list.node);

  const renew = poll(view, 3000, async () => {
    try {
      /** @type {PublishedName} */
      const published = await get(path, signal);
      const { current, keep, versions, follows } = published;
      pins = await filesOf(versions.map(({ cid }) => cid), signal);
      fill(status, `${current ? `Version ${current.version} is current.` : 'No version is current yet.'} The cluster keeps up to ${number(keep)}. `, siteLink(published));
      fill(source, follows && el('p', {}, followState(follows), follows.checked_at && [' Checked ', time(follows.checked_at)]),
        follows?.detail && el('p', { class: 'reason' }, visibleText(follows.detail)));
      list.draw(versions, 'There are no versions.');
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      fill(status);
      fill(source);
      list.draw([], error.message);
    }
  }, CHANGES);

  /** @param {NameVersion} version */
  async function rollBack({ id, version }) {
    const text = `Everyone who opens “${name}” gets version ${version} as soon as it has enough copies.`;
    if (!(await sure(`Roll back to version ${version}?`, text, 'Roll back'))) return;
    await request('POST', `${path}/rollback?version=${encodeURIComponent(id)}`);
    return `The rollback to version ${version} has started.`;
  }
}
