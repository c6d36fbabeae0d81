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
  if (status === 'unexpectedly_unpinned') return 'The IPFS daemon has lost this pin. “Try again” pins it again.';
  if (status === 'cluster_error') return 'The peer does not respond. Check that it is running, and check the addresses and firewalls between the peers.';
  if (holds('no space left', 'maximum storage limit exceeded', 'disk quota')) {
    return 'The peer has no space left. Run “ipfs gc” to delete the content of removed pins. If that frees too little, remove pins, free disk space, or raise the limit with “up --storage”. '
      + 'More machines add space only for pins that have fewer copies than there are peers.';
  }
  if (holds('connection refused', 'no such file or directory', 'connect:')) return 'The IPFS daemon does not respond. Start it, and the pins are retried automatically.';
  if (holds('queue is full')) return 'The pin queue is full. Wait, or raise max_pin_queue_size.';
  if (holds('context canceled', 'deadline exceeded', 'timed out', 'no peer')) {
    return 'No reachable IPFS node has the content. Start a node that has it, or add the files again with “ipfs-cluster-ctl add --no-pin”. To stop retrying, unpin it.';
  }
  return '';
}
