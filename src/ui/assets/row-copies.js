// @ts-check
// Marks the rows of the file browser whose content lacks copies.

import { isPublisher } from './about.js';
import { copiesBadge, wantedCopies } from './copies.js';
import { renewing } from './dom.js';
import { percentages } from './file-info.js';
import { healthChanges, latestHealth } from './health.js';
import { isAtTop, latestVersion } from './items.js';
import { states } from './listing.js';

/** @typedef {import('./items.js').Item} Item */

/** Maximum number of rows whose progress is fetched. Each needs a request to all its peers. */
const MAX_PERCENTAGES = 8;

/** How often missing copies are counted again, in milliseconds. Events cover only one peer. */
const CHECK_EVERY = 3000;

/**
 * Keeps the badges of the rows in view up to date. Returns a function that requests a check.
 * @param {import('./file-list.js').FileList} list
 * @param {AbortSignal} signal
 */
export function watchCopies(list, signal) {
  let isAnyMissing = false;
  const renew = renewing(signal, 1000, async () => {
    if (isPublisher()) return;

    /** @type {Map<string, import('./types.js').GlobalPinInfo>} */
    const infos = new Map();
    const items = list.inView().filter(isAtTop);
    const cids = new Set(items.map(({ cid }) => cid));
    await states([...cids], signal, (info) => infos.set(info.cid, info));

    let nMissing = 0;
    for (const item of items) {
      const info = infos.get(item.cid);
      const badge = info && (await missingBadge(item, info, nMissing < MAX_PERCENTAGES, signal));
      list.showCopies(item, badge ?? null);
      if (badge) nMissing += 1;
    }
    isAnyMissing = nMissing > 0;
  });

  let knownProblems = '';
  const onHealth = () => {
    const problems = JSON.stringify(latestHealth()?.problems);
    if (problems !== knownProblems) renew();
    knownProblems = problems;
  };
  healthChanges.addEventListener('change', onHealth, { signal });
  document.addEventListener('scroll', renew, { signal, passive: true });

  const timer = setInterval(() => isAnyMissing && !document.hidden && renew(), CHECK_EVERY);
  signal.addEventListener('abort', () => clearInterval(timer));
  return renew;
}

/**
 * Returns a badge such as “1 of 2 copies”, or null if no copy is missing.
 * @param {Item} item
 * @param {import('./types.js').GlobalPinInfo} info
 * @param {boolean} wantsPercent
 * @param {AbortSignal} signal
 */
async function missingBadge({ top, cid }, info, wantsPercent, signal) {
  const peers = Object.entries(info.peer_map ?? {}).filter(([, one]) => one.status !== 'remote');
  const statuses = peers.map(([, { status }]) => status);
  const factors = top.published ? latestVersion(top.published) : top.pin;
  const ids = peers.map(([id]) => id);
  const wanted = wantedCopies({ ...factors, allocations: info.allocations }, ids);

  const nStored = statuses.filter((status) => status === 'pinned').length;
  if (statuses.includes('sharded') || nStored >= Math.max(wanted, 1)) return null;

  const isFetching = wantsPercent && statuses.includes('pinning');
  const progress = isFetching ? [...(await percentages(cid, signal)).values()] : [];
  return copiesBadge(statuses, wanted, progress.length ? Math.min(...progress) : undefined);
}
