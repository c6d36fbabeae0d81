// @ts-check
// The application shell: the tabs, the choice of a page, and the connection indicator.

import { hasScope, isGuest, isPublisher, setAbout, setPublisher } from './about.js';
import { activity, lastEventId, remember } from './activity.js';
import { add } from './add.js';
import { currentAddress } from './addresses.js';
import {
  authorization,
  follow,
  get,
  Refused,
  signOut,
  whenOnOneMachine,
  whenUnauthorized,
} from './api.js';
import { decode, el, errorText, note, set } from './dom.js';
import { errors } from './errors.js';
import { files } from './files.js';
import { renewHealth, watchHealth } from './health.js';
import { overview } from './overview.js';
import { peer } from './peer.js';
import { peers } from './peers.js';
import { people } from './people.js';
import { pins } from './pins.js';
import { renewPrivacy, showPrivacy, watchPrivacy } from './privacy.js';
import { watchProblems } from './problems.js';
import { replicas } from './replicas.js';
import { shared } from './shared.js';
import { askForCredentials, signInPage } from './sign-in.js';
import { trash } from './trash.js';

/** @typedef {import('./types.js').ClusterEvent} ClusterEvent */
/** @typedef {{ title: string, show: (view: import('./types.js').View) => void, tab: string }} Page */

/** @type {Page} */
const FILES = { title: 'Files', show: files, tab: 'files' };

/**
 * The pages by the name in their address.
 * @type {Map<string, Page>}
 */
const PAGES = new Map([
  ['files', FILES],
  ['add', { title: 'Add', show: add, tab: 'files' }],
  ['shared', { title: 'Shared', show: shared, tab: 'shared' }],
  ['trash', { title: 'Trash', show: trash, tab: 'trash' }],
  ['people', { title: 'People', show: people, tab: 'people' }],
  ['overview', { title: 'Overview', show: overview, tab: 'overview' }],
  ['peers', { title: 'Peers', show: peers, tab: 'overview' }],
  ['peer', { title: 'Peer', show: peer, tab: 'overview' }],
  ['errors', { title: 'Errors', show: errors, tab: 'overview' }],
  ['replicas', { title: 'Copies', show: replicas, tab: 'overview' }],
  ['pins', { title: 'Pins', show: pins, tab: 'overview' }],
  ['activity', { title: 'Activity', show: activity, tab: 'overview' }],
]);

/** The pages under Machines, which link to each other in place of a title. */
const MACHINES = ['overview', 'peers', 'errors', 'replicas', 'pins', 'activity'];

const SIGN_IN = /^#\/sign-in\/(\w+)/;

const main = /** @type {HTMLElement} */ (document.getElementById('main'));
const lost = /** @type {HTMLElement} */ (document.getElementById('lost'));
const leave = /** @type {HTMLElement} */ (document.getElementById('sign-out'));
const question = /** @type {HTMLDialogElement} */ (document.getElementById('question'));
const tabs = document.querySelectorAll('#tabs a');

/** @type {Set<(event: ClusterEvent) => void>} */
const listeners = new Set();
/** @type {Page | undefined} */
let shownPage;
let shown = new AbortController();

/**
 * Whether the event stream is connected, or null until that is known.
 * @type {boolean | null}
 */
let wasLive = null;

/** When the last event or heartbeat arrived. */
let heardAt = new Date();

/** @param {string} tab */
function mayOpen(tab) {
  if (isPublisher()) return tab === 'files';
  if (isGuest()) return tab === 'files' || tab === 'trash';
  return hasScope('admin') || (tab !== 'shared' && tab !== 'people');
}

/** @param {string} current */
function machineLinks(current) {
  const links = MACHINES.map((name) => {
    const attributes = { href: `#/${name}`, 'aria-current': name === current ? 'page' : null };
    return el('a', attributes, PAGES.get(name)?.title);
  });
  return el('nav', { class: 'section', 'aria-label': 'Section' }, links);
}

/** Moves to the present form of the address, and returns its page and its parts. */
function route() {
  let hash = currentAddress(location.hash);
  const [name = '', ...rest] = hash.replace(/^#\/|\?.*/g, '').split('/');
  const wanted = PAGES.get(name);
  const page = wanted && mayOpen(wanted.tab) ? wanted : FILES;
  if (page !== wanted) hash = '#/files';

  if (hash !== location.hash) history.replaceState(null, '', hash);
  return { page, name: page === wanted ? name : 'files', argument: decode(rest.join('/')) };
}

function show() {
  const { page, name, argument } = route();
  // The file browser follows its own addresses, so that it keeps its list below the viewer.
  if (page === FILES && shownPage === FILES) return;

  const isFirst = !shownPage;
  shownPage = page;
  shown.abort();
  shown = new AbortController();
  question.close('no');

  const root = el('div');
  main.replaceChildren(MACHINES.includes(name) ? machineLinks(name) : '', root);
  document.title = `${page.title} – IPFS Cluster`;
  document.body.dataset.tab = page.tab;
  for (const link of tabs) {
    set(link, 'aria-current', link.getAttribute('href') === `#/${page.tab}` ? 'true' : null);
  }

  const { signal } = shown;
  /** @type {import('./types.js').View['onEvent']} */
  const onEvent = (run, until = signal) => {
    listeners.add(run);
    until.addEventListener('abort', () => listeners.delete(run));
  };
  page.show({ root, signal, argument, onEvent });

  // Moving the focus makes a screen reader announce the new page.
  if (isFirst) return;
  main.focus({ preventScroll: true });
  window.scrollTo(0, 0);
}

/** @param {ClusterEvent} event */
function onClusterEvent(event) {
  if (event.type === 'alive') return;
  remember(event);
  dispatch(event);
}

/** @param {ClusterEvent} event */
function dispatch(event) {
  if (event.type.startsWith('peer')) renewHealth();
  for (const listener of [...listeners]) listener(event);
}

/** @param {boolean} isLive */
function showLive(isLive) {
  if (isLive) heardAt = new Date();
  document.body.dataset.live = String(isLive);
  if (isLive === wasLive) return;

  renewPrivacy();
  if (wasLive !== null) renewHealth();
  const until = wasLive ? ` The data shown is from ${heardAt.toLocaleTimeString()}.` : '';
  lost.textContent = isLive ? '' : `The peer does not respond.${until} Reconnecting automatically.`;

  // The cluster may have changed meanwhile, so the page must reload.
  if (isLive && wasLive === false) dispatch({ id: 0, type: 'missed', at: heardAt.toISOString() });
  wasLive = isLive;
}

/** Learns what the peer and the user's token allow. */
async function introduce() {
  try {
    /** @type {import('./types.js').About} */
    const about = await get('/about');
    setAbout(about);
    showPrivacy(about.privacy);
    const name = document.getElementById('peername');
    if (name) name.textContent = about.peername || 'IPFS Cluster';
  } catch (error) {
    // Of the tokens, only one for publishing may not read this.
    const hasToken = Boolean(authorization().Authorization);
    if (hasToken && error instanceof Refused && error.code === 403) setPublisher();
    else note(errorText(error));
  }
}

function wireShell() {
  for (const link of tabs) {
    link.toggleAttribute('hidden', !mayOpen(link.getAttribute('href')?.slice(2) ?? ''));
  }
  leave.hidden = !authorization().Authorization;
  leave.addEventListener('click', signOut);
  document.getElementById('question-no')?.addEventListener('click', () => question.close('no'));

  // Following the link would change the address, and so the page.
  document.querySelector('.skip')?.addEventListener('click', (event) => {
    event.preventDefault();
    main.focus();
  });

  // The browser would open a file that is dropped where nothing accepts it.
  for (const type of ['dragover', 'drop']) {
    window.addEventListener(type, (event) => event.preventDefault());
  }
}

async function start() {
  const [, secret] = SIGN_IN.exec(location.hash) ?? [];
  window.addEventListener('hashchange', () => {
    if (secret || SIGN_IN.test(location.hash)) location.reload();
    else if (shownPage) show();
  });
  if (secret) {
    document.body.dataset.tab = 'sign-in';
    return signInPage(main, secret);
  }

  // Rendering a page earlier, and again when this arrives, would discard the user's input.
  await introduce();
  wireShell();
  show();
  if (isPublisher()) return;

  watchPrivacy();
  if (isGuest()) return;

  watchHealth();
  watchProblems();
  follow(onClusterEvent, showLive, lastEventId());
}

whenOnOneMachine(() => note('Only one machine has this change so far.'));
whenUnauthorized(askForCredentials);
start();
