// @ts-check
// Counts the copies of a file against those that it should have.

import { counted, label, number } from './dom.js';
import { latestHealth } from './health.js';

/**
 * Returns how many copies a pin should have. An offline peer reports no status, so its copy is counted from the health summary.
 * @param {{ allocations: string[] | null, replication_factor_min?: number, replication_factor_max?: number }} pin
 * @param {string[]} reporting The IDs of the peers that have a status for it.
 */
export function wantedCopies({ allocations, replication_factor_min: min = 0, replication_factor_max: max = Infinity }, reporting) {
  // During a repair, a pin is allocated to more peers than it needs.
  if (allocations?.length) return Math.min(Math.max(allocations.length, min), max);

  const outages = latestHealth()?.problems.filter(({ kind, severity }) => kind === 'peer_offline' && severity !== 'info') ?? [];
  return new Set([...reporting, ...outages.map(({ peer }) => peer)]).size;
}

/**
 * Renders a badge such as “2 of 3 copies”.
 * @param {string[]} statuses The status on each peer.
 * @param {number} wanted
 * @param {number} [percent] How much the slowest peer has fetched.
 */
export function copiesBadge(statuses, wanted, percent) {
  if (statuses.includes('sharded')) return label('', 'stored in parts');

  const n = statuses.filter((status) => status === 'pinned').length;
  if (n > 0 && n >= wanted) return label('good', counted(n, 'copy', 'copies'));

  const isCopying = statuses.some((status) => status === 'pinning' || status === 'pin_queued');
  const progress = !isCopying ? '' : percent === undefined ? ', fetching' : `, fetching ${percent}%`;
  const total = Math.max(wanted, 1);
  return label(n || isCopying ? 'busy' : 'bad', `${number(n)} of ${counted(total, 'copy', 'copies')}${progress}`);
}
