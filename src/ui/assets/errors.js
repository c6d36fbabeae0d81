// @ts-check
// The Errors view: failed pins grouped by cause, with buttons to retry them.

import { hasScope } from './about.js';
import { lines, request } from './api.js';
import { counted, details, el, errorText, fill, note, number, pinLink, poll, renewing } from './dom.js';
import { filesOf, labelOf } from './file-info.js';
import { health } from './health.js';
import { problemList } from './problems.js';
import { remedy } from './remedy.js';
import { troubles } from './troubles.js';

/** @typedef {import('./types.js').View} View */
/** @typedef {import('./troubles.js').Group} Group */

/** Maximum number of causes shown. Causes with the most pins come first. */
const MAX_CAUSES = 50;

/** Maximum number of pins, and of peers, listed for one cause. */
const MAX_NAMED = 8;

/** Number of concurrent retry requests. */
const AT_ONCE = 4;

/** @param {number} n */
const pins = (n) => counted(n, 'file', 'files');

/** @param {View} view */
export function errors(view) {
  const { root, signal, onEvent } = view;
  const summary = el('div');
  const status = el('p', { class: 'status', role: 'status' }, 'Looking');
  const list = el('div');
  const all = el('button', { onclick: () => retryAll(), hidden: true }, 'Try everything again');
  root.append(el('h1', { class: 'hidden' }, 'Errors'), summary, status, el('p', { class: 'actions' }, all), list);
  /** @type {Group[]} */
  let groups = [];
  /** The listed pins that have no name of their own. @type {Map<string, import('./types.js').FilePin>} */
  let unnamed = new Map();
  let isWhole = true;
  let isRetrying = false;
  let isFirst = true;

  poll(view, 5000, async () => {
    const found = await health(signal);
    // The causes below show the failed pins in more detail.
    fill(summary, problemList(found.headlines.filter(({ kind }) => kind !== 'pins_failing' && kind !== 'pins_fetching')));
  });
  const renew = renewing(signal, 2000, async () => {
    const found = await troubles(signal, (n) => {
      if (isFirst) status.textContent = `${pins(n)} with errors so far`;
    });
    const listed = found.groups.slice(0, MAX_CAUSES).flatMap((group) => [...group.pins].slice(0, MAX_NAMED));
    unnamed = await filesOf(listed.filter(([, name]) => !name).map(([cid]) => cid), signal);
    isFirst = false;
    ({ groups, isWhole } = found);
    if (!isRetrying) status.textContent = found.n ? `${isWhole ? '' : 'More than '}${counted(found.n, 'file has', 'files have')} failed.` : 'No peer reports a failure.';
    all.hidden = groups.length < 2 || !hasScope('write');
    const others = groups.length - MAX_CAUSES;
    fill(list, found.gap !== '' && el('p', { class: 'soft' }, `More files may have failed: ${found.gap}`),
      groups.slice(0, MAX_CAUSES).map(card),
      others > 0 && el('p', { class: 'soft' }, `and ${number(others)} other causes`));
  });
  renew();
  onEvent((event) => {
    if (event.type !== 'pinned' && event.type !== 'alert') renew();
  });

  /** @param {Group} group */
  function card(group) {
    const first = [...group.pins].slice(0, MAX_NAMED);
    const n = group.pins.size;
    const peers = [...group.peers].sort();
    const others = peers.length - MAX_NAMED;
    const known = remedy(group.code);
    return el('section', { class: 'card' },
      el('h2', { dir: 'auto' }, known?.cause ?? group.reason),
      el('p', {}, `${pins(n)} on ${peers.slice(0, MAX_NAMED).join(', ')}${others > 0 ? ` and ${number(others)} other peers` : ''}. `, known?.advice),
      el('ul', { class: 'plain' }, first.map(([cid, name]) => el('li', {}, pinLink(cid, name || labelOf(unnamed.get(cid)))))),
      n > first.length && el('p', { class: 'soft' }, `and ${number(n - first.length)} more`),
      known && details('Details', group.reason),
      hasScope('write') && el('p', { class: 'actions' }, el('button', { class: 'primary', disabled: isRetrying, onclick: () => retry(group.key) }, 'Try again',
        el('span', { class: 'hidden' }, `: ${known?.cause ?? group.reason}`))));
  }

  /** @param {() => Promise<string>} work Resolves to a summary for the user. */
  async function alone(work) {
    if (isRetrying) return;
    isRetrying = all.disabled = true;
    try {
      note(await work());
    } catch (error) {
      note(errorText(error));
    }
    isRetrying = all.disabled = false;
    renew();
  }

  /** @param {string} key */
  function retry(key) {
    const cids = [...(groups.find((group) => group.key === key)?.pins.keys() ?? [])];
    let n = 0;
    let failure = '';
    const work = async () => {
      for (let cid = cids.pop(); cid && !signal.aborted; cid = cids.pop()) {
        try {
          await request('POST', `/pins/${cid}/recover`, signal);
          n += 1;
          status.textContent = `${number(n)} tried again, ${number(cids.length)} to go`;
        } catch (error) {
          failure = errorText(error);
        }
      }
    };
    return alone(async () => {
      await Promise.all(Array.from({ length: AT_ONCE }, work));
      return failure ? `Retrying ${pins(n)}. The others could not be retried: ${failure}` : `Retrying ${pins(n)}.`;
    });
  }

  function retryAll() {
    return alone(async () => {
      let n = 0;
      for await (const _ of lines('/pins/recover', signal, 'POST')) {
        n += 1;
        if (n % 100 === 0) status.textContent = `${number(n)} tried again`;
      }
      return `Retrying ${pins(n)}.`;
    });
  }
}
