// @ts-check
// Says in plain words why a pin has failed, and what to do.

import { latestHealth } from './health.js';
import { isPrivate } from './privacy.js';

/** @typedef {{ cause: string, advice: string }} Remedy */

const NO_RESPONSE = { cause: 'The peer does not respond.', advice: 'Check that it is running, and can reach the others.' };

/** The words for each code of a failure. @type {Record<string, Remedy>} */
const REMEDIES = {
  lost: { cause: 'The copy was lost.', advice: '“Try again” makes a new one.' },
  peer_unreachable: NO_RESPONSE,
  peer_silent: NO_RESPONSE,
  no_space: { cause: 'The peer is full.', advice: 'Remove files and free their space, drop older versions with “versions --drop-older FOLDER”, or raise the limit with “up --storage”.' },
  daemon_unreachable: { cause: 'The IPFS daemon does not respond.', advice: 'Start it. The cluster then tries again by itself.' },
  disk_failed: { cause: 'A disk of the peer has failed.', advice: 'Repair the disk, or replace the peer.' },
  damaged: { cause: 'The copy is damaged.', advice: 'The peer fetches it again. If nobody else has it, upload it again.' },
  queue_full: { cause: 'The queue is full.', advice: 'Wait, or raise max_pin_queue_size.' },
};

/**
 * @param {string | undefined} code The code of the failure, which the peer has decided.
 * @returns {Remedy | null} Null if only the error itself can explain the failure.
 */
export function remedy(code = '') {
  return code === 'no_source' ? notFound() : REMEDIES[code] ?? null;
}

/** Explains that no node has sent the content. */
export function notFound() {
  const cause = 'The content was not found.';
  if (latestHealth()?.peers.some((peer) => !peer.online)) return { cause, advice: 'It may be on a peer that is offline.' };
  if (isPrivate()) return { cause, advice: 'A private cluster cannot fetch from the public network. Upload the content instead.' };
  return { cause, advice: 'Start a node that has it, or upload it again.' };
}
