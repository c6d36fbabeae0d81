// @ts-check
// Tells the user who can fetch the content: in the header of every view, and again beside the upload controls.

import { get } from './api.js';
import { el, fill, renewing, set } from './dom.js';

/** @typedef {'public' | 'private' | 'unknown'} Privacy */

/** The texts of each state: its title in the header, its title beside uploads, and its meaning. */
const TEXTS = {
  public: {
    header: 'Content is public.',
    upload: 'Uploads are public.',
    meaning: 'Anyone who knows a CID can fetch the content.',
  },
  private: {
    header: 'Content is private.',
    upload: 'Uploads are private.',
    meaning: 'Only IPFS nodes with the swarm key can fetch content, but this peer’s gateway and APIs serve whoever can reach them.',
  },
  unknown: {
    header: 'Privacy is unknown. Assume public.',
    upload: 'Assume that uploads are public.',
    meaning: 'The peer has not said whether its IPFS node is private, so anyone who knows a CID may be able to fetch the content.',
  },
};

/** How often the peer is asked again, and how long it may take to respond, in milliseconds. */
const CHECK_EVERY = 10000;

/** @type {Privacy} */
let current = 'unknown';

/** Shows the `privacy` field of `/about`. A missing or unrecognised value means unknown. @param {unknown} reported */
export function showPrivacy(reported) {
  current = reported === 'public' || reported === 'private' ? reported : 'unknown';

  const header = document.getElementById('privacy');
  if (header) draw(header, 'header');
  for (const notice of document.querySelectorAll('.upload-privacy')) draw(notice, 'upload');
}

/** Renders the notice that says who can fetch an upload. `showPrivacy` keeps it up to date. */
export function uploadPrivacy() {
  const notice = el('p', { class: 'upload-privacy' });
  draw(notice, 'upload');
  return notice;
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

/** @param {Element} node @param {'header' | 'upload'} place */
function draw(node, place) {
  const texts = TEXTS[current];
  set(node, 'data-privacy', current);
  fill(node, el('strong', {}, texts[place]), ' ', el('span', {}, texts.meaning));
}
