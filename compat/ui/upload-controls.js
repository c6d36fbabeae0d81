// @ts-check
// The controls that start uploads and show their progress, in the Files and Add views.

import { cidLink, el, errorText, fill, named, note } from './dom.js';
import { cidVersion, clearUploads, dropped, stopUploads, uploads, watchUploads } from './upload.js';

/** @typedef {(items: import('./upload.js').Item[]) => void} Begin */

/**
 * Renders a button that opens the browser's file chooser, and the hidden input behind it.
 * @param {string} text @param {boolean} isFolder @param {Begin} begin @param {string} [kind] The button's class.
 */
export function picker(text, isFolder, begin, kind) {
  const input = el('input', { type: 'file', multiple: true, webkitdirectory: isFolder, hidden: true, 'aria-label': text });
  input.addEventListener('change', () => {
    // Chromium turns a backslash into a slash in the path, but not in the name.
    begin([...(input.files ?? [])].map((file) => ({ path: file.webkitRelativePath.slice(0, -file.name.length) + file.name, file })));
    input.value = '';
  });
  return [el('button', { type: 'button', class: kind, onclick: () => input.click() }, text), input];
}

/**
 * Accepts files that are dropped anywhere in the window, and gives `zone` the class `over` while they are dragged.
 * @param {HTMLElement} zone @param {Begin} begin @param {AbortSignal} signal
 */
export function acceptDrops(zone, begin, signal) {
  /** @param {boolean} isOver */
  const mark = (isOver) => zone.classList.toggle('over', isOver);
  document.addEventListener('dragover', (event) => mark(Boolean(event.dataTransfer?.types.includes('Files'))), { signal });
  document.addEventListener('dragleave', (event) => event.relatedTarget || mark(false), { signal });
  document.addEventListener('drop', async (event) => {
    mark(false);
    try {
      if (event.dataTransfer?.types.includes('Files')) begin(await dropped(event.dataTransfer));
    } catch (error) {
      note(errorText(error));
    }
  }, { signal });
}

/**
 * Renders the progress and the outcomes of uploads. It is hidden while there are none.
 * @param {AbortSignal} signal
 * @param {boolean} [isBrief] Whether the view lists the new pins itself, so that only failures are listed here.
 */
export function uploadReport(signal, isBrief) {
  const bar = el('progress', { max: 1, 'aria-label': 'Sent' });
  const status = el('span', { class: 'grow', role: 'status' });
  const stop = el('button', { type: 'button', onclick: stopUploads }, 'Stop');
  const clear = el('button', { type: 'button', onclick: clearUploads }, 'Dismiss');
  const done = el('ul', { class: 'plain' });
  const hint = isBrief && el('p', { class: 'soft' },
    cidVersion() === '1' ? 'Uploads get other CIDs than with ' : 'Uploads get the same CIDs as with ',
    el('code', {}, 'ipfs-cluster-ctl add'), '. ', el('a', { href: '#/add' }, 'Change the import options'));
  // A page cannot see what the browser omits. Chromium's file chooser even skips a directory if it meets a link to it first.
  const omitted = el('p', {}, el('strong', {}, 'An uploaded folder may be incomplete. '),
    'Browsers leave out empty folders and symbolic links, and sometimes the folder that a link points to. To store everything, use ',
    el('code', {}, 'ipfs-cluster-ctl add -r --hidden'), '.');
  const node = el('div', { class: 'card uploads' }, el('p', { class: 'actions' }, status, stop, clear), bar, omitted, done, hint);
  const draw = () => {
    node.hidden = !uploads.text;
    bar.hidden = stop.hidden = uploads.part === null;
    clear.hidden = !stop.hidden;
    omitted.hidden = !uploads.outcomes.some(({ cid, hasFolder }) => cid && hasFolder);
    bar.value = uploads.part ?? 0;
    if (status.textContent !== uploads.text) status.textContent = uploads.text;
    fill(done, uploads.outcomes.filter(({ error }) => error || !isBrief).map(({ title, cid, error }) => el('li', {},
      title && named(title), ' ', cid && cidLink(cid), error && el('span', { class: 'reason' }, error))));
  };
  draw();
  watchUploads(draw, signal);
  return node;
}
