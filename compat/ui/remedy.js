// @ts-check
// Advice for the user on how to fix a failed pin.

/**
 * @param {string} status
 * @param {string} error
 * @returns {string} The advice, or an empty string if there is none beyond retrying.
 */
export function remedy(status, error) {
  const text = error.toLowerCase();
  /** @param {string[]} parts */
  const holds = (...parts) => parts.some((part) => text.includes(part));
  if (status === 'unexpectedly_unpinned') return 'The IPFS daemon has lost it. “Try again” pins it again.';
  if (status === 'cluster_error') return 'The peer does not answer: look whether it runs, and at addresses and firewalls between the peers.';
  if (holds('no space left', 'disk quota')) return 'The disk is full: make room there, or unpin something.';
  if (holds('connection refused', 'no such file or directory', 'connect:')) return 'The IPFS daemon of the peer does not answer: start it. The pins are tried again then.';
  if (holds('queue is full')) return 'Too much is queued there: wait, or raise max_pin_queue_size.';
  if (holds('context canceled', 'deadline exceeded', 'timed out', 'no peer')) {
    return 'Nobody in reach serves the content: start a node that has it, or add the files again. Unpinning gives up.';
  }
  return '';
}
