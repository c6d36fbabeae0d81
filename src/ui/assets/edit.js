// @ts-check
// Dialogs that change pins. Each resolves to a message for the user, or to nothing if it was cancelled.

import { request } from './api.js';
import { claimsOf, isInternalKey, otherClaims, visibleMetadata } from './claims.js';
import { counted, el, errorText, field, formDialog, peerSelect } from './dom.js';
import { changeTree } from './folders.js';
import { printable } from './paths.js';
import { apiDuration } from './values.js';

/** The replication factor that means every peer. */
const EVERYWHERE = -1;

/** Creates the fields for the number of copies. @param {number} [min] @param {number} [max] */
function copyFields(min, max) {
  const everywhere = el('input', { name: 'everywhere', type: 'checkbox', checked: max === EVERYWHERE });
  /** @param {string} name @param {number} [value] */
  const count = (name, value = 0) => el('input', { name, type: 'number', min: 1, required: true, value: value > 0 ? value : 2 });
  const least = count('replication-min', min);
  const most = count('replication-max', max);
  const counts = el('div', { class: 'pair' }, field('Copies, at least', least), field('At most', most));

  const showCounts = () => {
    counts.hidden = everywhere.checked;
    for (const input of [least, most]) input.disabled = everywhere.checked;
  };
  everywhere.addEventListener('change', showCounts);
  showCounts();

  /** @param {HTMLInputElement} input */
  const factor = (input) => (everywhere.checked ? EVERYWHERE : input.valueAsNumber);
  return {
    nodes: [el('label', { class: 'check' }, everywhere, 'A copy on every peer'), counts],
    query: () => `replication-min=${factor(least)}&replication-max=${factor(most)}`,
  };
}

/** Sets the number of copies of a folder's present and later versions. @param {string} name @param {import('./types.js').Pin} pin The pin of its latest version. */
export function setFolderCopies(name, pin) {
  const copies = copyFields(pin.replication_factor_min, pin.replication_factor_max);
  return formDialog(`Copies of “${printable(name)}”`, '', 'Save', copies.nodes, async () => {
    const options = Object.fromEntries(new URLSearchParams(copies.query()));
    await changeTree([{ op: 'mkdir', path: name, may_exist: true }], options);
    return 'Saved.';
  });
}

/**
 * Edits the first claim on a pin. Only changed fields are sent, so all others keep their exact values.
 * @param {import('./types.js').Pin} pin
 * @param {string} label The name under which the pin is shown.
 * @param {AbortSignal} signal
 */
export async function editPin(pin, label, signal) {
  const claims = await claimsOf(pin.cid, signal);
  const options = claims[0] ?? pin;
  const shared = otherClaims(claims).length
    ? 'Others need this file too. It keeps the most copies and the latest expiry that anybody asks for.' : '';
  const name = el('input', { name: 'name', value: options.name || label, autocomplete: 'off' });
  const copies = copyFields(options.replication_factor_min, options.replication_factor_max);
  const oldCopies = copies.query();
  const expiry = el('input', { name: 'expire-in', placeholder: 'unchanged', autocomplete: 'off' });
  const metadata = visibleMetadata(options.metadata).map(([key, value]) => el('input', { name: `meta-${key}`, value }));
  const added = el('input', { name: 'added', pattern: '[^=]+=.+', placeholder: 'key=value', autocomplete: 'off' });
  const before = new Map([name, expiry, ...metadata].map((input) => [input, input.value]));
  const fields = [field('Name', name), ...copies.nodes, field('Expires in, such as 72h or 30d', expiry),
    ...metadata.map((input) => field(`Metadata “${input.name.slice(5)}” (clear to remove)`, input)), field('New metadata', added)];
  return formDialog('Edit', shared, 'Save', fields, async () => {
    const query = new URLSearchParams(copies.query() === oldCopies ? '' : copies.query());
    for (const [input, value] of before) {
      if (input.value === value) continue;
      if (!input.value && metadata.includes(input)) query.append('remove-meta', input.name.slice(5));
      else query.set(input.name, input === expiry ? apiDuration(input.value) : input.value);
    }
    const at = added.value.indexOf('=');
    const key = added.value.slice(0, Math.max(at, 0));
    if (isInternalKey(key)) throw new Error(`The metadata key “${key}” is reserved for the cluster. Choose another key.`);
    if (key) query.set(`meta-${key}`, added.value.slice(at + 1));
    if (!String(query)) return 'Nothing was changed.';
    await request('PATCH', `/pins/${pin.cid}?${query}`);
    return 'Saved.';
  });
}

/** @param {import('./types.js').Pin} pin @param {import('./types.js').PeerHealth[]} peers */
export async function moveReplica({ cid, allocations }, peers) {
  const targets = peers.filter((peer) => peer.online && !peer.drained && !allocations?.includes(peer.id));
  if (!targets.length) return 'No other peer can take a copy.';
  const from = peerSelect('from', (allocations ?? []).map((id) => peers.find((peer) => peer.id === id) ?? { id, name: '' }));
  const to = peerSelect('to', targets);
  return formDialog('Move a copy', 'The old peer keeps its copy until the new one is complete.', 'Move', [field('From', from), field('To', to)], async () => {
    await request('POST', `/pins/${cid}/move?${new URLSearchParams({ from: from.value, to: to.value })}`);
    return 'The move has started.';
  });
}

/** @param {number} n */
const files = (n) => counted(n, 'file', 'files');

/** @param {Set<string>} cids */
export async function setCopies(cids) {
  const copies = copyFields();
  return formDialog(`Copies of ${files(cids.size)}`, '', 'Save', copies.nodes, async () => {
    const { done, failure } = await forEach([...cids], 'PATCH', `?${copies.query()}`);
    for (const cid of done) cids.delete(cid);
    if (failure) throw new Error(`Changed ${files(done.length)}. ${failure}`);
    return `Changed ${files(done.length)}.`;
  });
}

/** Sends one request for each pin. Returns those that have succeeded, and the last error. @param {string[]} cids @param {string} method @param {string} query */
async function forEach(cids, method, query) {
  const done = [];
  let failure = '';
  for (const cid of cids) {
    try {
      await request(method, `/pins/${encodeURIComponent(cid)}${query}`);
      done.push(cid);
    } catch (error) {
      failure = cids.length === 1 ? errorText(error) : `The others failed: ${errorText(error)}`;
    }
  }
  return { done, failure };
}
