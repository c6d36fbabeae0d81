// @ts-check
// The Add view: uploading files and directories, and pinning existing CIDs.

import { isReadOnly } from './about.js';
import { Refused, get, request } from './api.js';
import { cidLink, el, errorText, fill, named, note, set, sure } from './dom.js';
import { dropped, stopUploads, upload, uploads, watchUploads } from './upload.js';

/** @typedef {import('./types.js').View} View */

/** @param {View} view */
export function add({ root, signal }) {
  root.append(el('h1', {}, 'Add'));
  if (isReadOnly()) {
    root.append(el('p', { class: 'card' }, 'This peer follows a cluster, so it cannot add or remove pins.'));
    return;
  }
  const name = el('input', { name: 'name', autocomplete: 'off' });
  const wrap = el('input', { name: 'wrap', type: 'checkbox' });
  /** @param {import('./upload.js').Item[]} items */
  const begin = (items) => {
    upload(items, name.value.trim(), wrap.checked);
    name.value = '';
  };
  const files = picker('Choose files', false, begin);
  const folder = picker('Choose a folder', true, begin);
  const drop = el('div', { class: 'drop' }, el('p', {}, 'Drop files or folders here'),
    el('p', { class: 'actions' }, files.button, folder.button), files.input, folder.input);
  const bar = el('progress', { max: 1, 'aria-label': 'Sent' });
  const status = el('p', { class: 'status', role: 'status' });
  const stop = el('button', { type: 'button', onclick: stopUploads }, 'Stop');
  const done = el('ul', { class: 'plain' });
  root.append(el('div', { class: 'columns' },
    el('section', { class: 'card' }, el('h2', {}, 'Files'), drop,
      el('p', {}, el('label', {}, 'Pin name (default: the file name)', name)),
      el('p', {}, el('label', { class: 'check' }, wrap, 'Put them into one folder')),
      bar, status, stop, done),
    el('section', { class: 'card' }, el('h2', {}, 'Content that is already in IPFS'), byCid(signal))));

  const draw = () => {
    bar.hidden = stop.hidden = uploads.part === null;
    bar.value = uploads.part ?? 0;
    if (status.textContent !== uploads.text) status.textContent = uploads.text;
    fill(done, uploads.outcomes.map(({ title, cid, error }) => el('li', {}, title && named(title), ' ',
      cid && cidLink(cid), error && el('span', { class: 'reason' }, error))));
  };
  draw();
  watchUploads(draw, signal);

  // Accept drops anywhere in the window. Otherwise the browser would navigate to the dropped file.
  /** @param {boolean} isOver */
  const mark = (isOver) => drop.classList.toggle('over', isOver);
  document.addEventListener('dragover', () => mark(true), { signal });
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

/** @param {string} text @param {boolean} isFolder @param {(items: import('./upload.js').Item[]) => void} begin */
function picker(text, isFolder, begin) {
  const input = el('input', { type: 'file', multiple: true, webkitdirectory: isFolder, hidden: true, 'aria-label': text });
  input.addEventListener('change', () => {
    begin([...(input.files ?? [])].map((file) => ({ path: file.webkitRelativePath || file.name, file })));
    input.value = '';
  });
  return { input, button: el('button', { type: 'button', onclick: () => input.click() }, text) };
}

/** Asks for confirmation if the CID is pinned already. @param {string} target @param {AbortSignal} signal */
async function mayPin(target, signal) {
  const [, cid] = /^(?:\/ipfs)?\/([^/]+)\/?$/.exec(target) ?? [];
  if (!cid) return true;
  try {
    await get(`/allocations/${cid}`, signal);
  } catch (error) {
    if (error instanceof Refused && error.code < 500) return true;
    throw error;
  }
  return sure('Replace the existing pin?', 'This CID is already pinned. Pinning it again erases its name, metadata and expiry. To keep them, open the pin and choose Edit.', 'Replace');
}

/** @param {AbortSignal} signal */
function byCid(signal) {
  const path = el('input', { name: 'path', required: true, placeholder: 'bafy… or /ipns/example.org', autocomplete: 'off', spellcheck: 'false' });
  const name = el('input', { name: 'name', autocomplete: 'off' });
  const copies = el('input', { name: 'copies', type: 'number', min: 1, placeholder: 'as configured' });
  const result = el('p', { class: 'status', role: 'status' });
  const button = el('button', { class: 'primary' }, 'Pin');
  const pin = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const query = new URLSearchParams({ name: name.value.trim() });
    if (copies.value) {
      query.set('replication-min', copies.value);
      query.set('replication-max', copies.value);
    }
    const typed = path.value.trim().replace(/^(https?:\/\/[^/]+)?(?=\/ip[fn]s\/)/, '').replace(/^(ip[fn]s):\/\//, '/$1/');
    const target = typed.startsWith('/') ? typed.split('/').map(encodeURIComponent).join('/') : `/${encodeURIComponent(typed)}`;
    button.disabled = true;
    set(path, 'aria-invalid', null);
    result.textContent = 'Asking the peer';
    try {
      if (!(await mayPin(target, signal))) {
        result.textContent = 'The existing pin was not changed.';
        button.disabled = false;
        return;
      }
      const answer = await request('POST', `/pins${target}?${query}`, signal);
      const { cid } = await answer.json();
      fill(result, 'The pin was added, and the peers are fetching it: ', cidLink(cid));
      path.value = name.value = '';
    } catch (error) {
      const isWrong = /decoding Cid/i.test(errorText(error));
      if (isWrong) set(path, 'aria-invalid', 'true');
      fill(result, el('span', { class: 'reason' }, isWrong
        ? `“${typed}” is neither a CID nor a path. It must start with bafy…, Qm…, /ipfs/… or /ipns/….` : errorText(error)));
    }
    button.disabled = false;
  };
  return el('form', { onsubmit: pin },
    el('p', {}, el('label', {}, 'CID or path', path)), el('p', {}, el('label', {}, 'Name', name)),
    el('p', {}, el('label', {}, 'Copies', copies)), el('p', { class: 'actions' }, button), result);
}
