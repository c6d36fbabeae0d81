// @ts-check
// The viewer: one file on the whole screen. Arrow keys and swipes lead to its neighbours.

import { isAbort } from './api.js';
import { el, errorText, fill, named, number } from './dom.js';
import { iconControl, itemButtons } from './item-buttons.js';
import { contentPath, hrefOf, keyOf } from './items.js';
import { preview } from './preview.js';

/** @typedef {import('./items.js').Item} Item */

/** How far a finger must move to turn to the next file, in pixels. */
const SWIPE_DISTANCE = 50;

export class Viewer {
  /** @type {Item | null} */
  item = null;
  /** @type {Item[]} */
  #files = [];
  #showsDetails = false;
  #reading = new AbortController();
  #title = el('h2', { id: 'viewer-title' });
  #position = el('span', { class: 'soft' });
  #buttons = el('span', { class: 'actions' });
  #stage = el('div', { class: 'stage' });
  #previous = iconControl('button', 'Previous', { onclick: () => this.#turn(-1) });
  #next = iconControl('button', 'Next', { onclick: () => this.#turn(1) });
  /** The element that holds the side panel while the viewer is open. */
  side = el('div', { class: 'side' });

  /**
   * @param {() => void} close Leaves the file's address.
   * @param {AbortSignal} signal
   */
  constructor(close, signal) {
    this.close = close;
    this.signal = signal;

    const details = iconControl('button', 'Details', { onclick: () => this.#toggleDetails() });
    const back = iconControl('button', 'Close', { onclick: close });
    const bar = el(
      'div',
      { class: 'top' },
      back,
      this.#title,
      this.#position,
      this.#buttons,
      details,
    );
    const screen = el('div', { class: 'screen' }, this.#previous, this.#stage, this.#next);
    const attributes = { class: 'viewer', role: 'dialog', 'aria-labelledby': 'viewer-title' };
    this.node = el('div', { ...attributes, tabindex: -1 }, bar, screen, this.side);

    document.addEventListener('keydown', (event) => this.#onKey(event), { signal });
    this.#followSwipes(screen);
    signal.addEventListener('abort', () => this.hide());
  }

  /**
   * @param {Item} item
   * @param {Item[]} files The files of its list, in their order.
   * @param {boolean} showsDetails
   */
  show(item, files, showsDetails) {
    // A pin whose content was missing is read again when its kind has become known.
    const isNew = item.cid !== this.item?.cid || item.kind !== this.item.kind;
    const wasOpen = this.item !== null;
    this.item = item;
    this.#files = files;
    this.#showsDetails = showsDetails;

    const at = this.#index();
    fill(this.#title, named(item.name));
    fill(this.#position, at >= 0 && `${number(at + 1)} of ${number(files.length)}`);
    const verbs = showsDetails ? [] : ['Download', 'Share', 'Rename', 'Remove'];
    const current = () => [this.item ?? item];
    fill(this.#buttons, itemButtons(verbs, current, this.signal));
    this.#previous.toggleAttribute('disabled', at <= 0);
    this.#next.toggleAttribute('disabled', at < 0 || at === files.length - 1);

    if (isNew) this.#read(item);
    if (wasOpen) return;
    document.body.append(this.node);
    coverPage(true);
    this.node.focus();
  }

  hide() {
    if (!this.item) return;
    this.item = null;
    this.#reading.abort();
    this.#stage.replaceChildren();
    this.node.remove();
    coverPage(false);
  }

  #index() {
    return this.#files.findIndex((file) => keyOf(file) === keyOf(this.item));
  }

  /** @param {Item} item */
  async #read(item) {
    this.#reading.abort();
    this.#reading = new AbortController();
    const { signal } = this.#reading;

    /** @param {string} text */
    const say = (text) => fill(this.#stage, el('p', { class: 'empty' }, text));
    if (item.target) return say(`A symbolic link to ${item.target}`);
    if (item.kind === 'other') return say('This is neither a file nor a folder.');

    say('Reading the content');
    try {
      const shown = await preview(`/content/${contentPath(item)}`, item.name, item.size, signal);
      if (!signal.aborted) fill(this.#stage, shown);
    } catch (error) {
      if (!isAbort(error)) say(`The content cannot be read: ${errorText(error)}`);
    }
  }

  /** @param {number} by */
  #turn(by) {
    const at = this.#index();
    const neighbour = at < 0 ? undefined : this.#files[at + by];
    if (neighbour) this.#go(neighbour, this.#showsDetails);
  }

  #toggleDetails() {
    if (this.item) this.#go(this.item, !this.#showsDetails);
  }

  /**
   * Replaces the address, so that one step back closes the viewer.
   * @param {Item} item
   * @param {boolean} showsDetails
   */
  #go(item, showsDetails) {
    location.replace(hrefOf(item) + (showsDetails ? '?details' : ''));
  }

  /** @param {KeyboardEvent} event */
  #onKey({ key, target, altKey }) {
    if (!this.item || altKey || document.querySelector('dialog[open]')) return;
    if (key === 'Escape') this.close();

    // A player seeks with the arrow keys.
    if (target instanceof HTMLMediaElement) return;
    if (key === 'ArrowLeft') this.#turn(-1);
    if (key === 'ArrowRight') this.#turn(1);
  }

  /** @param {HTMLElement} screen */
  #followSwipes(screen) {
    /** @type {Touch | undefined} */
    let start;
    const begin = (/** @type {TouchEvent} */ { touches, target }) => {
      const isZoomed = (window.visualViewport?.scale ?? 1) > 1.1;
      const isSwipe = touches.length === 1 && !isZoomed && !(target instanceof HTMLMediaElement);
      start = isSwipe ? touches[0] : undefined;
    };
    screen.addEventListener('touchstart', begin, { passive: true });

    screen.addEventListener('touchend', ({ changedTouches }) => {
      const end = changedTouches[0];
      if (!start || !end) return;

      const across = end.clientX - start.clientX;
      const down = end.clientY - start.clientY;
      const isSideways = Math.abs(across) > Math.max(SWIPE_DISTANCE, Math.abs(down));
      if (isSideways) this.#turn(across < 0 ? 1 : -1);
    });
  }
}

/**
 * Takes the page behind the viewer out of reach. A modal dialog would block the notifications too.
 * @param {boolean} isCovered
 */
function coverPage(isCovered) {
  for (const part of document.querySelectorAll('body > :is(.skip, header, main)')) {
    part.toggleAttribute('inert', isCovered);
  }
  document.body.classList.toggle('covered', isCovered);
}
