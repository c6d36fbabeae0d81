// @ts-check
// The list of the cluster's problems: one line and one button for each cause.

import { may } from './about.js';
import { request } from './api.js';
import { action, details, el, label, pinLink, sure } from './dom.js';
import { renewHealth } from './health.js';

/** @typedef {import('./types.js').Headline} Headline */

/** Maximum number of files that are named for one problem. */
const MAX_NAMED = 3;

/** The colour and the label of each severity. @type {Record<string, [string, string]>} */
const SEVERITIES = { critical: ['bad', 'critical'], warning: ['busy', 'warning'] };

/** The view and its link text for each step that the web UI can take. @type {Record<string, [string, string]>} */
const STEPS = {
  audit: ['#/replicas', 'Show files'],
  activity: ['#/files?state=queued%2Cpinning', 'Show files'],
  errors: ['#/errors', 'Show errors'],
  rebalance: ['#/replicas/rebalance', 'Preview a rebalance'],
  moves: ['#/replicas', 'Show moves'],
  names: ['#/names', 'Show names'],
  tokens: ['#/tokens', 'Show tokens'],
  peers: ['#/peers', 'Show peers'],
  raft: ['#/peers', 'Show peers'],
};

/** @param {Headline[]} headlines */
export function problemList(headlines) {
  return headlines.length > 0 && el('ul', { class: 'plain card' }, headlines.map((headline) => el('li', { class: 'problem', 'data-problem': headline.kind },
    el('div', {},
      el('p', {}, label(...SEVERITIES[headline.severity] ?? ['', 'note']), headline.text),
      el('p', { class: 'examples' },
        headline.examples.slice(0, MAX_NAMED).map((cid, n) => pinLink(cid, headline.names?.[n] ?? '')),
        headline.examples.length > MAX_NAMED && '…'),
      details('Details', headline.details.map((message) => el('p', {}, message)))),
    nextStep(headline))));
}

/** Renders the next step as a button, or as a command if the web UI cannot do the same. @param {Headline} headline */
function nextStep({ kind, step = '', command, peers, examples }) {
  if (step === 'gc' && may('admin')) return freeSpaceButton();

  let view = STEPS[step];
  if (kind === 'peer_offline') view = peers.length === 1 ? [`#/peer/${peers[0]}`, 'Show peer'] : STEPS.peers;
  if (step === 'why') view = examples.length > 1 ? STEPS.audit : [`#/pin/${examples[0]}`, 'See why'];
  return view ? el('a', { class: 'button', href: view[0] }, view[1]) : el('code', {}, command);
}

export function freeSpaceButton() {
  return action('Free space', renewHealth, collectGarbage, 'primary');
}

async function collectGarbage() {
  if (!(await sure('Free space?', 'Removed files are deleted for good, and can no longer be restored.', 'Delete them'))) return;

  /** @type {{ peer_map: Record<string, { peername: string, error: string, keys: { error: string }[] | null }> }} */
  const { peer_map: peers } = await (await request('POST', '/ipfs/gc')).json();
  let nBlocks = 0;
  for (const { peername, error, keys } of Object.values(peers)) {
    const failure = error || keys?.find((key) => key.error)?.error;
    if (failure) throw new Error(`${peername} could not free all its space: ${failure}`);
    nBlocks += keys?.length ?? 0;
  }
  if (nBlocks) return 'Deleted the removed files.';

  location.hash = '#/files?order=-size';
  return 'No removed file was taking space. Remove some of these, or raise the limit with “up --storage”.';
}
