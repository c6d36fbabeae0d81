// @ts-check
// The application shell: routing between views, signing in, and the connection indicator.

import { Refused, authorization, follow, get, signOut, whenOnOneMachine, whenUnauthorized } from './api.js';
import { decode, el, errorText, note, set } from './dom.js';
import { hasScope, isGuest, setAbout } from './about.js';
import { activity, lastEventId, remember } from './activity.js';
import { add } from './add.js';
import { browse } from './browse.js';
import { errors } from './errors.js';
import { files } from './files.js';
import { renewHealth, watchHealth } from './health.js';
import { names, publishedName } from './names.js';
import { overview } from './overview.js';
import { peer } from './peer.js';
import { peers } from './peers.js';
import { pin } from './pin.js';
import { renewPrivacy, showPrivacy, watchPrivacy } from './privacy.js';
import { removed } from './removed.js';
import { replicas } from './replicas.js';
import { tokens } from './tokens.js';

/** @typedef {import('./types.js').ClusterEvent} ClusterEvent */
/** @typedef {import('./types.js').View} View */

/** The views by the name in their URL, each with its tab. @type {Record<string, { title: string, link?: string, show: (view: View) => void, tab: string }>} */
const PAGES = {
  overview: { title: 'Overview', link: 'Summary', show: overview, tab: 'overview' },
  errors: { title: 'Errors', show: errors, tab: 'overview' },
  replicas: { title: 'Copies', show: replicas, tab: 'overview' },
  activity: { title: 'Activity', show: activity, tab: 'overview' },
  files: { title: 'Files', link: 'All', show: files, tab: 'files' },
  pin: { title: 'File', show: pin, tab: 'files' },
  browse: { title: 'Browse', show: browse, tab: 'files' },
  add: { title: 'Add', show: add, tab: 'files' },
  names: { title: 'Published names', link: 'Published', show: names, tab: 'files' },
  name: { title: 'Published name', show: publishedName, tab: 'files' },
  removed: { title: 'Removed', show: removed, tab: 'files' },
  peers: { title: 'Peers', show: peers, tab: 'peers' },
  peer: { title: 'Peer', show: peer, tab: 'peers' },
  tokens: { title: 'Tokens', show: tokens, tab: 'tokens' },
};

/** The groups of views that link to each other in place of a title. */
const SECTIONS = [['overview', 'errors', 'replicas', 'activity'], ['files', 'names', 'removed']];
const GUEST_SECTIONS = [['files', 'removed']];

const main = /** @type {HTMLElement} */ (document.getElementById('main'));
const lost = /** @type {HTMLElement} */ (document.getElementById('lost'));
const leave = /** @type {HTMLElement} */ (document.getElementById('sign-out'));
const question = /** @type {HTMLDialogElement} */ (document.getElementById('question'));

/** @type {Set<(event: ClusterEvent) => void>} */
const listeners = new Set();
/** Whether the token may use only one view of its section. */
let isLimited = false;
let shown = new AbortController();

/** Renders the links to the views of a view's section. @param {string} current */
function sectionLinks(current) {
  const sections = seesOnlyOwnFiles ? GUEST_SECTIONS : SECTIONS;
  const section = sections.find((names) => names.includes(current));
  return section && el('nav', { class: 'section', 'aria-label': 'Section' },
    section.map((name) => el('a', { href: `#/${name}`, 'aria-current': name === current ? 'page' : null }, PAGES[name]?.link ?? PAGES[name]?.title)));
}

/** @param {boolean} isFirst */
function show(isFirst) {
  // Bookmarks from earlier releases call the list of files "pins".
  if (/^#\/?pins\b/.test(location.hash)) history.replaceState(null, '', location.hash.replace(/\/?pins/, '/files'));
  const [first = '', ...rest] = location.hash.replace(/^#\/?|\?.*/g, '').split('/');
  // A guest may not ask the peers about a pin, so the page of a pin shows only its content.
  const wanted = first === 'pin' && isGuest() ? 'browse' : first;
  const name = Object.hasOwn(PAGES, wanted) ? wanted : 'overview';
  const page = PAGES[name];
  if (!page) return;
  shown.abort();
  question.close('no');
  shown = new AbortController();
  const { signal } = shown;
  const root = el('div');
  main.replaceChildren((isLimited ? null : sectionLinks(name)) ?? '', root);
  document.title = `${page.title} – IPFS Cluster`;
  for (const link of document.querySelectorAll('#tabs a')) {
    set(link, 'aria-current', link.getAttribute('href') === `#/${page.tab}` ? 'true' : null);
  }
  page.show({
    root,
    signal,
    argument: decode(rest.join('/')),
    onEvent: (run) => {
      listeners.add(run);
      signal.addEventListener('abort', () => listeners.delete(run));
    },
  });
  // Moving the focus makes a screen reader announce the new view. On first load it reads everything anyway.
  if (isFirst) return;
  main.focus({ preventScroll: true });
  window.scrollTo(0, 0);
}

whenOnOneMachine(() => note('Only one machine has this change so far.'));

whenUnauthorized((reason, wantsToken) => {
  const dialog = /** @type {HTMLDialogElement} */ (document.getElementById('login'));
  const form = /** @type {HTMLFormElement} */ (dialog.querySelector('form'));
  const why = /** @type {HTMLElement} */ (document.getElementById('login-reason'));
  why.textContent = reason || (wantsToken ? 'Enter your token. An administrator creates one with “ipfs-cluster-ctl token create”.' : 'Enter your user name and password. A token needs no user name.');
  for (const label of form.querySelectorAll('label:has([name=user])')) label.toggleAttribute('hidden', wantsToken);
  for (const label of form.querySelectorAll('#login-secret')) label.textContent = wantsToken ? 'Token' : 'Password';
  form.reset();
  dialog.showModal();
  return new Promise((resolve) => {
    const closed = () => {
      const data = new FormData(form);
      const user = String(data.get('user') ?? '');
      const password = String(data.get('password') ?? '');
      // Reopen the dialog if it was closed with Escape, because nothing can be shown without credentials.
      if (!password) return dialog.showModal();
      dialog.removeEventListener('close', closed);
      form.reset();
      leave.hidden = false;
      resolve({ user, password });
    };
    dialog.addEventListener('close', closed);
  });
});

/** @param {import('./types.js').About} about */
function introduce(about) {
  setAbout(about);
  showPrivacy(about.privacy);
  seesOnlyOwnFiles = about.own ?? false;
  const name = document.getElementById('peername');
  if (name) name.textContent = about.peername || 'IPFS Cluster';
}

/** @param {ClusterEvent} event */
function dispatch(event) {
  if (event.type.startsWith('peer')) renewHealth();
  for (const listener of [...listeners]) listener(event);
}

/** Whether the token has the scope `own`. It cannot follow events. */
let seesOnlyOwnFiles = false;

/** Whether the event stream is connected; null until known. @type {boolean | null} */
let wasLive = null;

/** When the last event or heartbeat arrived. */
let heardAt = new Date();

/** @param {boolean} isLive */
function showLive(isLive) {
  if (isLive) heardAt = new Date();
  document.body.dataset.live = String(isLive);
  if (isLive === wasLive) return;
  renewPrivacy();
  if (wasLive !== null) renewHealth();
  const until = wasLive ? ` The data shown is from ${heardAt.toLocaleTimeString()}.` : '';
  lost.textContent = isLive ? '' : `The peer does not respond.${until} Reconnecting automatically.`;
  // The cluster may have changed while disconnected, so the views must reload.
  if (isLive && wasLive === false) dispatch({ id: 0, type: 'missed', at: new Date().toISOString() });
  wasLive = isLive;
}

async function start() {
  // The views depend on this response. Rendering them earlier, and again when it arrives, would discard the user's input.
  const failure = await get('/about').then(introduce, (error) => error);
  // Only a token for publishing may not read this. It cannot follow events either.
  const mayOnlyPublish = failure instanceof Refused && failure.code === 403;
  isLimited = mayOnlyPublish;
  if (failure && !mayOnlyPublish) note(errorText(failure));
  if (!mayOnlyPublish) watchPrivacy();
  if (seesOnlyOwnFiles) {
    for (const link of document.querySelectorAll('nav a')) link.toggleAttribute('hidden', link.getAttribute('href') !== '#/files');
    if (!/^#\/(files|add|pin|browse|removed)/.test(location.hash)) history.replaceState(null, '', '#/files');
  }
  if (!hasScope('admin')) document.querySelector('#tabs a[href="#/tokens"]')?.toggleAttribute('hidden', true);
  if (mayOnlyPublish) {
    for (const link of document.querySelectorAll('#tabs a')) link.toggleAttribute('hidden', true);
  }
  if (mayOnlyPublish && !location.hash.startsWith('#/name')) history.replaceState(null, '', '#/names');
  leave.hidden = !authorization().Authorization;
  leave.addEventListener('click', signOut);
  document.getElementById('question-no')?.addEventListener('click', () => question.close('no'));
  // Following the link would change the URL fragment, and so the view.
  document.querySelector('.skip')?.addEventListener('click', (event) => {
    event.preventDefault();
    main.focus();
  });
  show(true);
  window.addEventListener('hashchange', () => show(false));
  // Stop the browser from navigating to a file that is dropped outside the drop zone.
  for (const type of ['dragover', 'drop']) window.addEventListener(type, (event) => event.preventDefault());
  if (isLimited) return;

  watchHealth();
  follow((event) => {
    if (event.type === 'alive') return;
    remember(event);
    dispatch(event);
  }, showLive, lastEventId());
}

start();
