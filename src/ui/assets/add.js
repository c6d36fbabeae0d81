// @ts-check
// The Add view: uploading files and directories, and pinning existing CIDs.

import { isReadOnly, may } from './about.js';
import { Refused, get, request } from './api.js';
import { cidLink, details, el, errorText, fill, set, sure } from './dom.js';
import { isCid } from './listing.js';
import { cidVersion, setCidVersion, upload, uploads } from './upload.js';
import { acceptDrops, picker, uploadReport } from './upload-controls.js';

/** @typedef {import('./types.js').View} View */

/** @param {View} view */
export function add({ root, signal }) {
  root.append(el('p', { class: 'crumbs' }, el('a', { href: '#/files' }, 'Files')), el('h1', {}, 'Add'));
  if (!may('add')) {
    root.append(el('p', { class: 'card' }, isReadOnly() ? 'This peer follows a cluster, so it cannot add or remove pins.' : 'Your token may only read.'));
    return;
  }
  const name = el('input', { name: 'name', autocomplete: 'off' });
  const wrap = el('input', { name: 'wrap', type: 'checkbox' });
  const hidden = el('input', { name: 'include-hidden', type: 'checkbox', checked: uploads.includesHidden });
  hidden.addEventListener('change', () => { uploads.includesHidden = hidden.checked; });
  /** @param {import('./upload.js').Selection} selection */
  const begin = (selection) => {
    upload(selection, name.value.trim(), wrap.checked);
    name.value = '';
  };
  const drop = el('div', { class: 'drop' }, el('p', {}, 'Drop files or folders here'),
    el('p', { class: 'actions' }, picker('Choose files', false, begin, 'primary'), picker('Choose a folder', true, begin)));
  acceptDrops(() => drop, begin, signal);
  root.append(uploadReport(signal), el('div', { class: 'columns' },
    el('section', { class: 'card' }, el('h2', {}, 'Upload'), drop,
      el('p', {}, el('label', {}, 'Name (optional)', name)),
      el('p', {}, el('label', { class: 'check' }, wrap, 'Put them into one folder')),
      el('p', {}, el('label', { class: 'check' }, hidden, 'Include hidden files')),
      details('CID version', importOptions())),
    el('section', { class: 'card' }, el('h2', {}, 'Fetch from IPFS'), byCid(signal))));
}

/** Renders the choice between the web UI's import options and those of ctl. */
function importOptions() {
  /** @param {string} value @param {string} title @param {string} command */
  const option = (value, title, command) => el('label', { class: 'check' },
    el('input', { type: 'radio', name: 'cid-version', value, checked: cidVersion() === value, onchange: () => setCidVersion(value) }),
    el('span', {}, el('strong', {}, title), el('br'), 'Same CID as ', el('code', {}, command)));
  return el('fieldset', {}, el('legend', { class: 'hidden' }, 'CID version'),
    option('1', 'CID version 1 (baf…)', 'ipfs-cluster-ctl add --cid-version 1'),
    option('0', 'CID version 0 (Qm…)', 'ipfs-cluster-ctl add'),
    el('p', { class: 'soft' }, 'The same file gets a different CID with each option, so it would be stored twice.'));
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
  return sure('Replace the existing pin?', 'This CID is already pinned. Pinning it again erases its name, metadata and expiry. To keep them, open its details and choose Edit.', 'Replace');
}

/** @param {AbortSignal} signal */
function byCid(signal) {
  const path = el('input', { name: 'path', required: true, placeholder: 'bafy… or /ipns/example.org', autocomplete: 'off', spellcheck: 'false' });
  const name = el('input', { name: 'name', autocomplete: 'off' });
  const replicas = el('input', { name: 'replicas', type: 'number', min: 1, placeholder: 'as configured' });
  const result = el('p', { class: 'status', role: 'status' });
  const button = el('button', { class: 'primary' }, 'Pin');
  const pin = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const query = new URLSearchParams({ name: name.value.trim() });
    if (replicas.value) {
      query.set('replication-min', replicas.value);
      query.set('replication-max', replicas.value);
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
      fill(result, 'The peers are fetching ', cidLink(cid));
      path.value = name.value = '';
    } catch (error) {
      const isWrong = error instanceof Refused && error.code === 400 && !typed.startsWith('/') && !isCid(typed);
      if (isWrong) set(path, 'aria-invalid', 'true');
      fill(result, el('span', { class: 'reason' }, isWrong
        ? `“${typed}” is neither a CID nor a path. It must start with bafy…, Qm…, /ipfs/… or /ipns/….` : errorText(error)));
    }
    button.disabled = false;
  };
  return el('form', { onsubmit: pin },
    el('p', {}, el('label', {}, 'CID or path', path)), el('p', {}, el('label', {}, 'Name', name)),
    el('p', {}, el('label', {}, 'Copies', replicas)), el('p', { class: 'actions' }, button), result);
}
