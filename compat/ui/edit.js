// @ts-check
// Dialogs that change pins. Each resolves to a message for the user, or to nothing if it was cancelled.

import { isGuest } from './about.js';
import { Refused, collect, request } from './api.js';
import { claimsOf, isInternalKey, isKept, otherClaims, removalWarning, visibleMetadata } from './claims.js';
import { el, errorText, field, formDialog, number, peerSelect, sure } from './dom.js';
import { batches, sharedNames } from './file-info.js';
import { offerUndo } from './restore.js';
import { apiDuration } from './values.js';

const UNPIN_EFFECT = 'You can restore a pin on the Removed page, but the next garbage collection deletes content that no other pin needs.';

const GUEST_UNPIN_EFFECT = 'This cannot be undone. Files with the same content share one pin, so it also removes any copy that you have uploaded under another name.';

/** Returns the end of every confirmation of an unpin: what else goes, and whether it can come back. @param {string[]} cids @param {AbortSignal} signal */
export async function unpinEffects(cids, signal) {
  if (isGuest()) return GUEST_UNPIN_EFFECT;
  return `${await sharedFilesWarning(cids, signal)}${await removalWarning(cids, signal)}${UNPIN_EFFECT}`;
}

/** Returns a sentence for each pin that several files share. @param {string[]} cids @param {AbortSignal} signal */
async function sharedFilesWarning(cids, signal) {
  let warning = '';
  try {
    for (const some of batches(cids)) {
      for (const { file } of await collect(`/files?cids=${some}`, signal)) {
        const names = sharedNames(file).map((name) => `“${name}”`);
        if (names.length) warning += `${names.join(' and ')} have the same content and share one pin, so they are removed together. `;
      }
    }
  } catch (error) {
    signal.throwIfAborted();
    const hasNoFileNames = error instanceof Refused && error.code === 404;
    if (!hasNoFileNames) warning += `The check for other files with the same content failed (${errorText(error)}). `;
  }
  return warning;
}

/** @param {string} name @param {string} text @param {number} [value] */
function factor(name, text, value) {
  const input = el('input', { name, type: 'number', min: -1, required: true, value });
  return { input, node: field(`${text} (-1 for every peer)`, input) };
}

/**
 * Edits the first claim on a pin. Only changed fields are sent, so all others keep their exact values.
 * @param {import('./types.js').Pin} pin
 * @param {AbortSignal} signal
 */
export async function editPin(pin, signal) {
  const claims = await claimsOf(pin.cid, signal);
  const options = claims[0] ?? pin;
  const shared = otherClaims(claims).length
    ? ` You are editing the claim of ${claims[0]?.description}. The pin keeps the highest number of replicas and the latest expiry of all claims.` : '';
  const name = el('input', { name: 'name', value: options.name, autocomplete: 'off' });
  const min = factor('replication-min', 'Minimum replicas', options.replication_factor_min);
  const max = factor('replication-max', 'Maximum replicas', options.replication_factor_max);
  const expiry = el('input', { name: 'expire-in', placeholder: 'unchanged', autocomplete: 'off' });
  const metadata = visibleMetadata(options.metadata).map(([key, value]) => el('input', { name: `meta-${key}`, value }));
  const added = el('input', { name: 'added', pattern: '[^=]+=.+', placeholder: 'key=value', autocomplete: 'off' });
  const before = new Map([name, min.input, max.input, expiry, ...metadata].map((input) => [input, input.value]));
  const fields = [field('Name', name), min.node, max.node, field('Expires in (for example 72h or 30d)', expiry),
    ...metadata.map((input) => field(`Metadata “${input.name.slice(5)}” (clear to remove)`, input)), field('New metadata', added)];
  return formDialog('Edit this pin', `Fields that you do not change keep their values.${shared}`, 'Save', fields, async () => {
    const query = new URLSearchParams();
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
    return 'The pin was saved.';
  });
}

/** @param {import('./types.js').Pin} pin @param {import('./types.js').PeerHealth[]} peers */
export async function moveReplica({ cid, allocations }, peers) {
  const targets = peers.filter((peer) => peer.online && !peer.drained && !allocations?.includes(peer.id));
  if (!targets.length) return 'No other peer can take a replica.';
  const from = peerSelect('from', (allocations ?? []).map((id) => peers.find((peer) => peer.id === id) ?? { id, name: '' }));
  const to = peerSelect('to', targets);
  return formDialog('Move a replica', 'The old peer keeps its replica until the new peer has the content.', 'Move', [field('From', from), field('To', to)], async () => {
    await request('POST', `/pins/${cid}/move?${new URLSearchParams({ from: from.value, to: to.value })}`);
    return 'The move has started. The Replicas page shows its progress.';
  });
}

/** @param {Set<string>} cids */
export async function setReplicas(cids) {
  const min = factor('replication-min', 'Minimum replicas');
  const max = factor('replication-max', 'Maximum replicas');
  return formDialog('Set the number of replicas', `Selected pins: ${number(cids.size)}. Their names and metadata stay.`, 'Save', [min.node, max.node],
    () => forEach(cids, 'Changed', 'PATCH', `?replication-min=${min.input.valueAsNumber}&replication-max=${max.input.valueAsNumber}`));
}

/**
 * Unpins the selected pins, and reports the outcome in a notification that offers to undo it. A guest gets only a message.
 * @param {Set<string>} cids
 * @param {{ cid: string, name: string }[]} rows The listed pins, which include the selected ones.
 * @param {AbortSignal} signal
 */
export async function unpinAll(cids, rows, signal) {
  const names = rows.filter((row) => cids.has(row.cid)).map((row) => (row.name ? `“${row.name}”` : row.cid));
  const text = `Selected pins: ${number(cids.size)}. This removes ${names.join(', ')}. ${await unpinEffects([...cids], signal)}`;
  if (!(await sure('Unpin the selected pins?', text, 'Unpin'))) return;
  const done = new Set();
  const message = await forEach(cids, 'Unpinned', 'DELETE', '', (cid) => done.add(cid)).catch(errorText);
  if (isGuest()) return message;

  const nKept = (await Promise.all([...done].map(isKept))).filter(Boolean).length;
  const kept = nKept ? ` Still pinned for a published name or the MFS: ${number(nKept)}.` : '';
  offerUndo(message + kept, rows.filter((row) => done.has(row.cid)));
}

/**
 * Sends one request for each pin. Throws at the end if any failed, and those pins stay in `cids`.
 * @param {Set<string>} cids @param {string} verb @param {string} method @param {string} query
 * @param {(cid: string) => void} [onDone] Called for each request that has succeeded.
 */
async function forEach(cids, verb, method, query, onDone) {
  const all = [...cids];
  let failure = '';
  let n = 0;
  for (const cid of all) {
    try {
      await request(method, `/pins/${cid}${query}`);
      cids.delete(cid);
      onDone?.(cid);
      n += 1;
    } catch (error) {
      failure = ` The others failed: ${errorText(error)}`;
    }
  }
  const message = `${verb} ${number(n)} of ${number(all.length)} pins.${failure}`;
  if (failure) throw new Error(message);
  return message;
}
