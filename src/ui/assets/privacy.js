// @ts-check
// The badge in the header that tells who can fetch the content.

import { get } from './api.js';
import { fill, renewing, set } from './dom.js';

/** The label and the meaning of each state. */
const TEXTS = {
  public: ['Public', 'Anyone who knows a CID can fetch the content.'],
  private: ['Private', 'Only your own IPFS nodes can fetch content, and whoever can reach this peer’s gateway or APIs.'],
  unknown: ['Assume public', 'The peer has not said whether its IPFS node is private, so anyone who knows a CID may be able to fetch the content.'],
};

/** How often the peer is asked again, and how long it may take to respond, in milliseconds. */
const CHECK_EVERY = 10000;

export function isPrivate() {
  return document.getElementById('privacy')?.dataset.privacy === 'private';
}

/** Shows the `privacy` field of `/about`. A missing or unrecognised value means unknown. @param {unknown} reported */
export function showPrivacy(reported) {
  const state = reported === 'public' || reported === 'private' ? reported : 'unknown';
  const [label, meaning] = TEXTS[state];

  const badge = /** @type {HTMLElement} */ (document.getElementById('privacy'));
  set(badge, 'data-privacy', state);
  fill(badge, label);
  fill(/** @type {HTMLElement} */ (document.getElementById('privacy-meaning')), meaning);
}

/** Asks the peer again. If it does not respond, the state is unknown, because it may restart without its swarm key. */
export const renewPrivacy = renewing(new AbortController().signal, 1000, async () => {
  try {
    /** @type {import('./types.js').About} */
    const about = await get('/about', AbortSignal.timeout(CHECK_EVERY));
    showPrivacy(about.privacy);
  } catch {
    showPrivacy('unknown');
  }
});

/** Keeps the state up to date while the tab is visible. It polls, because a guest cannot follow events. */
export function watchPrivacy() {
  const renewIfVisible = () => document.hidden || renewPrivacy();
  setInterval(renewIfVisible, CHECK_EVERY);
  document.addEventListener('visibilitychange', renewIfVisible);
}
