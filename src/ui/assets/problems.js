// @ts-check
// The list of the cluster's problems: one line and one button for each cause.

import { may } from './about.js';
import { lines, request } from './api.js';
import { action, counted, details, el, fill, label, pinLink, set, sure } from './dom.js';
import { healthChanges, latestHealth, renewHealth } from './health.js';
import { printable } from './paths.js';
import { deleteForGood, listed } from './trash.js';

/** @typedef {import('./types.js').Headline} Headline */

/** Maximum number of files that are named for one problem. */
const MAX_NAMED = 3;

const FOR_GOOD = 'Removed files are deleted for good, and can no longer be restored. Files from a folder stay until you empty the trash.';

/** The colour and the label of each severity. @type {Record<string, [string, string]>} */
const SEVERITIES = { critical: ['bad', 'critical'], warning: ['busy', 'warning'] };

/** The view and its link text for each step that the web UI can take. @type {Record<string, [string, string]>} */
const STEPS = {
  audit: ['#/replicas', 'Show files'],
  activity: ['#/pins?state=queued%2Cpinning', 'Show files'],
  errors: ['#/errors', 'Show errors'],
  rebalance: ['#/replicas/rebalance', 'Preview a rebalance'],
  moves: ['#/replicas', 'Show moves'],
  names: ['#/files', 'Show folders'],
  tokens: ['#/people', 'Show people'],
  peers: ['#/peers', 'Show peers'],
  raft: ['#/peers', 'Show peers'],
};

/** Keeps the banner above the pages up to date. It names the worst problem. */
export function watchProblems() {
  const banner = /** @type {HTMLElement} */ (document.getElementById('problem'));
  healthChanges.addEventListener('change', () => {
    const headlines = latestHealth()?.headlines.filter(({ severity }) => severity in SEVERITIES) ?? [];
    const worst = headlines.find(({ severity }) => severity === 'critical') ?? headlines[0];
    const link = headlines.length > 1 ? `Show ${counted(headlines.length, 'problem', 'problems')}` : 'Show the problem';

    set(banner, 'data-severity', worst?.severity ?? null);
    fill(banner, worst && [worst.text, ' ', el('a', { href: '#/overview' }, link)]);
  });
}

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
  return action('Free space', renewHealth, freeSpace, 'primary');
}

/** Deletes the removed pins and the removed folders, as `gc` of ctl does. */
async function freeSpace() {
  /** @type {import('./types.js').TrashItem[]} */
  const folders = [];
  for await (const item of lines('/trash')) if (item.kind === 'folder') folders.push(item);

  const names = listed('These removed folders go too', folders.map(({ path }) => `“${printable(path)}”`));
  if (!(await sure('Free space?', `${FOR_GOOD} ${names}`, 'Delete them'))) return;

  const report = folders.length ? await deleteForGood(folders) : '';
  if (await collectGarbage()) return `Deleted the removed files. ${report}`;
  if (report) return report;

  location.hash = '#/pins?order=-size';
  return 'Nothing was freed. Empty the trash, remove some of these, drop older versions with “versions --drop-older FOLDER”, or raise the limit with “up --storage”.';
}

/** Returns whether anything was deleted. */
async function collectGarbage() {
  /** @type {{ peer_map: Record<string, { peername: string, error: string, keys: { error: string }[] | null }> }} */
  const { peer_map: peers } = await (await request('POST', '/ipfs/gc')).json();
  let nBlocks = 0;
  for (const { peername, error, keys } of Object.values(peers)) {
    const failure = error || keys?.find((key) => key.error)?.error;
    if (failure) throw new Error(`${peername} could not free all its space: ${failure}`);
    nBlocks += keys?.length ?? 0;
  }
  return nBlocks > 0;
}
