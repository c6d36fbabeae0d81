// @ts-check
// Says in plain words why a pin has failed, and what to do.

import { latestHealth } from './health.js';
import { isPrivate } from './privacy.js';

/**
 * @param {string} status
 * @param {string} error
 * @returns {{ cause: string, advice: string } | null} Null if the error is not a known one.
 */
export function remedy(status, error) {
  const text = error.toLowerCase();
  /** @param {string[]} parts */
  const holds = (...parts) => parts.some((part) => text.includes(part));

  if (status === 'unexpectedly_unpinned') return { cause: 'The copy was lost.', advice: '“Try again” makes a new one.' };
  if (status === 'cluster_error') return { cause: 'The peer does not respond.', advice: 'Check that it is running, and can reach the others.' };
  if (holds('no space left', 'maximum storage limit exceeded', 'disk quota')) {
    return { cause: 'The peer is full.', advice: 'Remove files and free their space, or raise the limit with “up --storage”.' };
  }
  if (holds('connection refused', 'no such file or directory', 'connect:')) {
    return { cause: 'The IPFS daemon does not respond.', advice: 'Start it. The cluster then tries again by itself.' };
  }
  if (holds('queue is full')) return { cause: 'The queue is full.', advice: 'Wait, or raise max_pin_queue_size.' };
  if (holds('context canceled', 'deadline exceeded', 'timed out', 'no peer')) return notFound();
  return null;
}

/** Explains that no node has sent the content. */
export function notFound() {
  const cause = 'The content was not found.';
  if (latestHealth()?.peers.some((peer) => !peer.online)) return { cause, advice: 'It may be on a peer that is offline.' };
  if (isPrivate()) return { cause, advice: 'A private cluster cannot fetch from the public network. Upload the content instead.' };
  return { cause, advice: 'Start a node that has it, or upload it again.' };
}
