// @ts-check
// The Browse view: a file or a directory below a pin.

import { visibleText } from './api.js';
import { content, isSegment } from './content.js';
import { decode, el, errorText, fact, fill, named, short } from './dom.js';
import { filesOf, labelOf } from './file-info.js';
import { lastSearch } from './files.js';
import { icon } from './icons.js';
import { size } from './values.js';

/** @param {import('./types.js').View} view */
export function browse({ root, signal }) {
  // The names stay percent-encoded, because they need not be UTF-8.
  const segments = location.hash.replace(/^#\/?(browse|pin)|\?.*/g, '').split('/').filter(Boolean)
    .map((segment) => segment.replace(/[^\w.~%-]/gu, encodeURIComponent));
  const [cid] = segments;
  if (!cid || !segments.every(isSegment)) return fill(root, el('h1', {}, 'Browse'), el('p', {}, 'This is not a valid path.'));
  const names = segments.map((segment, n) => (n ? visibleText(decode(segment)) : short(cid)));
  // A shared link has a file's own CID, and its name as a parameter.
  const query = new URLSearchParams(location.hash.replace(/^[^?]*/, ''));
  const linkedName = segments.length === 1 ? visibleText(query.get('filename') ?? '') : '';
  const name = linkedName || (names.at(-1) ?? '');
  const isNamedByUrl = segments.length > 1 || Boolean(linkedName);
  const top = el('a', { href: `#/pin/${cid}` }, short(cid));
  const parents = names.slice(1, -1).flatMap((one, n) => [' / ', el('a', { href: `#/browse/${segments.slice(0, n + 2).join('/')}` }, named(one))]);
  const title = el('h1', { class: 'entry' }, named(name));
  const facts = el('dl', { class: 'facts card', hidden: true });
  const { node, buttons, load } = content(segments.join('/'), signal, linkedName);
  root.append(el('nav', { class: 'crumbs', 'aria-label': 'Path' }, el('a', { href: lastSearch() }, 'All files'), ' / ', top, parents),
    title, el('p', { class: 'actions' }, buttons), el('div', { class: 'details' }, node, facts));
  const label = filesOf([cid], signal).then((pins) => labelOf(pins.get(cid)), (error) => {
    top.title = errorText(error);
    return '';
  });
  label.then((text) => {
    fill(top, named(text || short(cid)));
    if (text && !isNamedByUrl) fill(title, named(text));
  });
  (isNamedByUrl ? load(name) : label.then(load)).then((entry) => {
    if (!entry) return;
    title.prepend(icon(entry.kind, name));
    facts.hidden = false;
    fill(facts, fact('Size', size(entry.size)), fact('CID', el('span', { class: 'cid' }, entry.cid)));
  });
}
