// @ts-check
// The application shell: routing between views, signing in, and the connection indicator.

import { authorization, follow, get, signOut, whenUnauthorized } from './api.js';
import { el, errorText, note, set } from './dom.js';
import { setAbout } from './about.js';
import { activity, lastEventId, remember } from './activity.js';
import { add } from './add.js';
import { errors } from './errors.js';
import { overview } from './overview.js';
import { peer } from './peer.js';
import { peers } from './peers.js';
import { pin } from './pin.js';
import { pins } from './pins.js';
import { removed } from './removed.js';
import { replicas } from './replicas.js';
import { tokens } from './tokens.js';

/** @typedef {import('./types.js').ClusterEvent} ClusterEvent */
/** @typedef {import('./types.js').View} View */

/** @type {Record<string, { title: string, show: (view: View) => void, tab?: string }>} */
const PAGES = {
  overview: { title: 'Overview', show: overview },
  peer: { title: 'Peer', show: peer, tab: 'peers' },
  replicas: { title: 'Replicas', show: replicas },
  tokens: { title: 'Tokens', show: tokens },
  peers: { title: 'Peers', show: peers },
  pins: { title: 'Pins', show: pins },
  pin: { title: 'Pin', show: pin, tab: 'pins' },
  removed: { title: 'Removed', show: removed },
  errors: { title: 'Errors', show: errors },
  add: { title: 'Add', show: add },
  activity: { title: 'Activity', show: activity },
};

const main = /** @type {HTMLElement} */ (document.getElementById('main'));
const live = /** @type {HTMLElement} */ (document.getElementById('live'));
const lost = /** @type {HTMLElement} */ (document.getElementById('lost'));
const leave = /** @type {HTMLElement} */ (document.getElementById('sign-out'));
const question = /** @type {HTMLDialogElement} */ (document.getElementById('question'));

/** @type {Set<(event: ClusterEvent) => void>} */
const listeners = new Set();
let shown = new AbortController();

/** @param {boolean} isFirst */
function show(isFirst) {
  const [name = '', ...rest] = location.hash.replace(/^#\/?|\?.*/g, '').split('/');
  const page = PAGES[name] ?? PAGES.overview;
  if (!page) return;
  shown.abort();
  question.close('no');
  shown = new AbortController();
  const { signal } = shown;
  const root = el('div');
  main.replaceChildren(root);
  document.title = `${page.title} – IPFS Cluster`;
  const tab = page.tab ?? page.title.toLowerCase();
  for (const link of document.querySelectorAll('nav a')) {
    set(link, 'aria-current', link.getAttribute('href') === `#/${tab}` ? 'page' : null);
  }
  page.show({
    root,
    signal,
    argument: decodeURIComponent(rest.join('/')),
    onEvent: (run) => {
      listeners.add(run);
      signal.addEventListener('abort', () => listeners.delete(run));
    },
  });
  // Moving the focus makes a screen reader announce the new view. On first load it reads everything anyway.
  if (!isFirst) main.focus();
}

whenUnauthorized((reason) => {
  const dialog = /** @type {HTMLDialogElement} */ (document.getElementById('login'));
  const form = /** @type {HTMLFormElement} */ (dialog.querySelector('form'));
  const why = /** @type {HTMLElement} */ (document.getElementById('login-reason'));
  why.textContent = reason || 'Enter your user name and password.';
  form.reset();
  dialog.showModal();
  return new Promise((resolve) => {
    const closed = () => {
      const data = new FormData(form);
      const user = String(data.get('user') ?? '');
      const password = String(data.get('password') ?? '');
      // Reopen the dialog if it was closed with Escape, because nothing can be shown without credentials.
      if (!user || !password) return dialog.showModal();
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
  const name = document.getElementById('peername');
  if (name) name.textContent = about.peername || 'IPFS Cluster';
  const build = document.getElementById('build');
  if (build) build.textContent = about.build ?? '';
}

/** @param {ClusterEvent} event */
function dispatch(event) {
  for (const listener of [...listeners]) listener(event);
}

/** Whether the event stream is connected; null until known. @type {boolean | null} */
let wasLive = null;

/** @param {boolean} isLive */
function showLive(isLive) {
  const text = isLive ? 'Live' : 'Not connected';
  if (live.textContent !== text) live.textContent = text;
  live.classList.toggle('on', isLive);
  if (isLive === wasLive) return;
  const until = wasLive ? ` The data shown is from ${new Date().toLocaleTimeString()}.` : '';
  lost.textContent = isLive ? '' : `The peer does not respond.${until} Reconnecting automatically.`;
  // The cluster may have changed while disconnected, so the views must reload.
  if (isLive && wasLive === false) dispatch({ id: 0, type: 'missed', at: new Date().toISOString() });
  wasLive = isLive;
}

async function start() {
  // The views depend on this response. Rendering them earlier, and again when it arrives, would discard the user's input.
  await get('/about').then(introduce, (error) => note(errorText(error)));
  leave.hidden = !authorization().Authorization;
  leave.addEventListener('click', signOut);
  document.getElementById('question-no')?.addEventListener('click', () => question.close('no'));
  show(true);
  window.addEventListener('hashchange', () => show(false));
  // Stop the browser from navigating to a file that is dropped outside the drop zone.
  for (const type of ['dragover', 'drop']) window.addEventListener(type, (event) => event.preventDefault());
  follow((event) => {
    if (event.type === 'alive') return;
    remember(event);
    dispatch(event);
  }, showLive, lastEventId());
}

start();
