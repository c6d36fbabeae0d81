// @ts-check
// The controls that start uploads and show their progress, in the Files and Add views.

import { may } from './about.js';
import { cidLink, details, el, errorText, fill, named, note } from './dom.js';
import { skippedText } from './hidden.js';
import { freeSpaceButton } from './problems.js';
import { NO_SPACE, chosen, clearUploads, dropped, stopUploads, uploads, watchUploads } from './upload.js';

/** @typedef {import('./upload.js').Selection} Selection */

/**
 * Renders a button that opens the browser's file chooser, and the hidden input behind it.
 * @param {string} text @param {boolean} isFolder @param {(selection: Selection) => void} begin @param {string} [kind] The button's class.
 * @param {() => boolean} [takesHidden] Returns whether the target takes hidden files without being asked to.
 */
export function picker(text, isFolder, begin, kind, takesHidden) {
  const input = el('input', { type: 'file', multiple: true, webkitdirectory: isFolder, hidden: true, 'aria-label': text });
  input.addEventListener('change', () => {
    begin(chosen([...(input.files ?? [])], uploads.includesHidden || Boolean(takesHidden?.())));
    input.value = '';
  });
  return [el('button', { type: 'button', class: kind, onclick: () => input.click() }, text), input];
}

/**
 * Accepts files that are dropped anywhere in the window. While they are dragged, their zone has the class `over`.
 * @param {(target: EventTarget | null) => HTMLElement} zoneAt Returns the zone that takes a drop on an element.
 * @param {(selection: Selection, zone: HTMLElement) => void} begin
 * @param {AbortSignal} signal
 * @param {(zone: HTMLElement) => boolean} [takesHidden] Returns whether a zone takes hidden files without being asked to.
 */
export function acceptDrops(zoneAt, begin, signal, takesHidden) {
  /** @type {HTMLElement | null} */
  let marked = null;
  /** @param {HTMLElement | null} zone */
  const mark = (zone) => {
    marked?.classList.remove('over');
    marked = zone;
    marked?.classList.add('over');
  };
  document.addEventListener('dragover', (event) => event.dataTransfer?.types.includes('Files') && mark(zoneAt(event.target)), { signal });
  document.addEventListener('dragleave', (event) => event.relatedTarget || mark(null), { signal });
  document.addEventListener('drop', async ({ dataTransfer, target }) => {
    mark(null);
    if (!dataTransfer?.types.includes('Files')) return;

    const zone = zoneAt(target);
    const includesHidden = uploads.includesHidden || Boolean(takesHidden?.(zone));
    try {
      begin(await dropped(dataTransfer, includesHidden), zone);
    } catch (error) {
      note(errorText(error));
    }
  }, { signal });
}

/**
 * Renders the progress and the outcomes of uploads. It is hidden while there are none.
 * @param {AbortSignal} signal
 * @param {boolean} [isBrief] Whether the view lists the new pins itself, so that only failures and warnings are listed here.
 */
export function uploadReport(signal, isBrief) {
  const bar = el('progress', { max: 1, 'aria-label': 'Sent' });
  const status = el('span', { class: 'grow', role: 'status' });
  const stop = el('button', { type: 'button', onclick: stopUploads }, 'Stop');
  const clear = el('button', { type: 'button', onclick: clearUploads }, 'Dismiss');
  const free = freeSpaceButton();
  const done = el('ul', { class: 'plain' });
  // A page cannot see what the browser omits. Chromium's file chooser even skips a directory if it meets a link to it first.
  const omitted = details('What browsers leave out',
    'Empty folders, symbolic links, sometimes the folder that a link points to, and files whose names are not UTF-8. To store them, use ',
    el('code', {}, 'ipfs-cluster-ctl add -r'), '.');
  const skippedNames = el('span');
  const skipped = el('p', { role: 'status' }, skippedNames, ' ', isBrief && el('a', { href: '#/add' }, 'Include them'));
  const node = el('div', { class: 'card uploads' }, el('p', { class: 'actions' }, status, free, stop, clear), bar, skipped, done, omitted);
  const draw = () => {
    node.hidden = !uploads.text;
    bar.hidden = stop.hidden = uploads.part === null;
    free.hidden = !may('admin') || uploads.outcomes[0]?.error !== NO_SPACE;
    clear.hidden = !stop.hidden;
    omitted.hidden = !uploads.outcomes.some(({ cid, hasFolder }) => cid && hasFolder);
    skipped.hidden = !uploads.skipped.count;
    fill(skippedNames, uploads.skipped.count > 0 && skippedText(uploads.skipped));
    bar.value = uploads.part ?? 0;
    if (status.textContent !== uploads.text) status.textContent = uploads.text;
    const listed = uploads.outcomes.filter(({ error, warning }) => error || warning || !isBrief);
    fill(done, listed.map(({ title, cid, error, warning }) => el('li', {},
      title && named(title), ' ', cid && cidLink(cid), (error || warning) && el('span', { class: 'reason' }, error || warning))));
  };
  draw();
  watchUploads(draw, signal);
  return node;
}
