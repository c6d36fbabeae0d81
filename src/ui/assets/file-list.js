// @ts-check
// The list or grid of the file browser, with its order and its selection. Rows are created as they are scrolled to.

import { isPublisher } from './about.js';
import { el, fill, label, named, set, time } from './dom.js';
import { sharedNames } from './file-info.js';
import { icon } from './icons.js';
import { iconControl, itemButtons } from './item-buttons.js';
import {
  ancestorsOf,
  hrefOf,
  isAtTop,
  isDirectory,
  isMovable,
  isOurs,
  keyOf,
  ownersOf,
} from './items.js';
import { thumbnailLoader } from './thumbnails.js';
import { size } from './values.js';

/** @typedef {import('./items.js').Item} Item */

/**
 * @typedef {object} ListOwner
 * @property {(item: Item) => string} detailsHref Returns the address that shows an item's panel.
 * @property {() => void} onEnd Is called when the last item has come into view.
 * @property {() => void} onSort
 * @property {() => void} onSelect
 */

/** Number of rows that are created at once. */
const ROWS_PER_STEP = 100;

const { compare } = new Intl.Collator(undefined, { numeric: true });

/** @type {Record<string, (a: Item, b: Item) => number>} */
const COLUMNS = {
  Name: (a, b) => compare(a.name, b.name),
  Size: (a, b) => (a.size ?? -1) - (b.size ?? -1),
  Changed: (a, b) => Date.parse(a.time ?? '0') - Date.parse(b.time ?? '0'),
};

export class FileList {
  /**
   * The items in the order in which they are shown.
   * @type {Item[]}
   */
  items = [];
  /** @type {Map<string, Item>} */
  #byKey = new Map();
  /** @type {Map<string, { node: HTMLElement, look: string }>} */
  #rows = new Map();
  /** @type {Set<string>} */
  #selected = new Set();
  /** The key of the item that was last selected, from which Shift selects a range. */
  #anchor = '';
  /**
   * The row that last had the focus, and its position.
   * @type {{ row: Element, at: number } | null}
   */
  #focused = null;
  #nRows = ROWS_PER_STEP;
  #column = 'Name';
  #isDescending = false;
  #showsPlaces = false;
  #body = el('tbody', { role: 'rowgroup' });
  #all = el('input', { type: 'checkbox', 'aria-label': 'Select all' });
  #end = el('div', { class: 'end' });

  /**
   * @param {ListOwner} owner
   * @param {AbortSignal} signal
   */
  constructor(owner, signal) {
    this.owner = owner;
    this.signal = signal;
    this.loadThumbnail = thumbnailLoader(signal);
    this.heads = Object.keys(COLUMNS).map((column) => this.#head(column));
    this.node = this.#table();

    this.#all.addEventListener('change', () => this.select(this.#all.checked ? this.items : []));
    this.#body.addEventListener('click', (event) => this.#onClick(event));
    this.#body.addEventListener('focusin', (event) => this.#onFocus(event));
    document.addEventListener('close', () => this.#keepFocus(), { capture: true, signal });

    this.observer = new IntersectionObserver((entries) => this.#onEndSeen(entries), {
      rootMargin: '600px',
    });
    signal.addEventListener('abort', () => this.observer.disconnect());
  }

  #table() {
    const actions = el('span', { class: 'hidden' }, 'Actions');
    const last = el('th', { scope: 'col', role: 'columnheader' }, actions);
    const head = el('thead', { role: 'rowgroup' }, el('tr', { role: 'row' }, this.heads, last));
    const caption = el('caption', { class: 'hidden' }, 'Files');
    const table = el('table', { role: 'table' }, caption, head, this.#body);
    return el('div', { class: 'items' }, table, this.#end);
  }

  /** @param {string} column */
  #head(column) {
    const sort = () => {
      // The largest and the newest come first.
      this.#isDescending = column === this.#column ? !this.#isDescending : column !== 'Name';
      this.#column = column;
      this.owner.onSort();
    };
    const button = el('button', { type: 'button', onclick: sort }, column);
    const content = el('div', { class: 'item' }, column === 'Name' && this.#all, button);
    return el('th', { scope: 'col', role: 'columnheader', 'data-column': column }, content);
  }

  /** Forgets what belongs to the previous directory. */
  reset() {
    this.#nRows = ROWS_PER_STEP;
    this.#selected.clear();
    this.#focused = null;
    this.show([], { isSorted: true, showsPlaces: false });
  }

  /**
   * @param {Item[]} items
   * @param {{ isSorted: boolean, showsPlaces: boolean }} options
   */
  show(items, { isSorted, showsPlaces }) {
    this.items = isSorted ? this.#sorted(items) : [...items];
    this.#byKey = new Map(items.map((item) => [keyOf(item), item]));
    this.#showsPlaces = showsPlaces;

    const direction = this.#isDescending ? 'descending' : 'ascending';
    for (const head of this.heads) {
      set(head, 'aria-sort', isSorted && head.dataset.column === this.#column ? direction : null);
    }
    this.node.hidden = !items.length;
    this.node.classList.toggle('timeless', !items.some((item) => item.time));
    this.#drawRows();
    this.select(this.selection());
  }

  /** @param {Item[]} items */
  #sorted(items) {
    const inColumn = COLUMNS[this.#column] ?? (() => 0);
    const sign = this.#isDescending ? -1 : 1;
    return items.toSorted(
      (a, b) => Number(isDirectory(b)) - Number(isDirectory(a)) || sign * inColumn(a, b),
    );
  }

  /** @param {boolean} isGrid */
  setGrid(isGrid) {
    if (this.node.classList.contains('grid') === isGrid) return;
    this.node.classList.toggle('grid', isGrid);
    this.#rows.clear();
    this.#drawRows();
    this.select(this.selection());
  }

  /** @param {string | undefined} key */
  find(key) {
    return this.#byKey.get(key ?? '');
  }

  /** @param {Item} item */
  rowOf(item) {
    return this.#rows.get(keyOf(item))?.node;
  }

  /** Returns whether the user sees the end of the items that have been read. */
  isAtEnd() {
    return this.#nRows >= this.items.length && this.#end.getBoundingClientRect().top < innerHeight;
  }

  /** Returns the items whose rows are on the screen. */
  inView() {
    return this.items.slice(0, this.#nRows).filter((item) => {
      const box = this.rowOf(item)?.getBoundingClientRect();
      return box && box.bottom > 0 && box.top < innerHeight;
    });
  }

  selection() {
    return [...this.#selected].flatMap((key) => this.find(key) ?? []);
  }

  /** @param {Item[]} items */
  select(items) {
    this.#selected = new Set(items.map(keyOf));
    for (const [key, { node }] of this.#rows) {
      const box = node.querySelector('input');
      if (box) box.checked = this.#selected.has(key);
    }
    this.#all.checked = items.length > 0 && items.length === this.items.length;
    this.owner.onSelect();
  }

  /** @param {MouseEvent} event */
  #onClick({ target, shiftKey }) {
    if (!(target instanceof HTMLInputElement)) return;

    const keys = this.items.map(keyOf);
    const at = keys.indexOf(target.value);
    const anchor = shiftKey && this.find(this.#anchor) ? keys.indexOf(this.#anchor) : at;
    for (const key of keys.slice(Math.min(at, anchor), Math.max(at, anchor) + 1)) {
      if (target.checked) this.#selected.add(key);
      else this.#selected.delete(key);
    }
    this.#anchor = target.value;
    this.select(this.selection());
  }

  /** @param {FocusEvent} event */
  #onFocus({ target }) {
    const row = target instanceof Element ? target.closest('tr') : null;
    this.#focused = row && { row, at: row.sectionRowIndex };
  }

  /** Gives the focus to the row that has taken the place of a removed or renamed one. */
  #keepFocus() {
    const focused = this.#focused;
    const isLost = document.activeElement?.matches('body, dialog:not([open]) *');
    if (!focused || focused.row.isConnected || !isLost) return;

    const row = this.#body.children[focused.at] ?? this.#body.lastElementChild;
    row?.querySelector('a')?.focus({ preventScroll: true });
  }

  /** @param {IntersectionObserverEntry[]} entries */
  #onEndSeen(entries) {
    if (!entries.at(-1)?.isIntersecting) return;
    if (this.#nRows >= this.items.length) return this.owner.onEnd();

    this.#nRows += ROWS_PER_STEP;
    this.#drawRows();
    this.select(this.selection());
  }

  #drawRows() {
    const old = this.#rows;
    this.#rows = new Map();
    for (const item of this.items.slice(0, this.#nRows)) {
      const look = this.#lookOf(item);
      const kept = old.get(keyOf(item));
      this.#rows.set(keyOf(item), kept?.look === look ? kept : { node: this.#row(item), look });
    }

    // A row that stays in the document keeps the focus.
    const wanted = new Set([...this.#rows.values()].map(({ node }) => node));
    for (const row of this.#body.querySelectorAll('tr')) if (!wanted.has(row)) row.remove();
    let next = this.#body.firstElementChild;
    for (const row of wanted) {
      if (row === next) next = row.nextElementSibling;
      else this.#body.insertBefore(row, next);
    }

    this.#keepFocus();

    // Observing again reports an end that is still in view.
    this.observer.unobserve(this.#end);
    this.observer.observe(this.#end);
  }

  /**
   * Returns everything that a row shows.
   * @param {Item} item
   */
  #lookOf(item) {
    const { name, cid, kind, time } = item;
    const notes = this.#notes(item).map((note) => note.textContent);
    return JSON.stringify([name, cid, kind, item.size, time, notes, this.owner.detailsHref(item)]);
  }

  /** @param {Item} item */
  #row(item) {
    const key = keyOf(item);
    const details = this.owner.detailsHref(item);
    const frame = el('span', { class: 'frame' }, icon(item.kind, item.name));
    if (this.node.classList.contains('grid')) this.loadThumbnail(frame, item);

    const box = el('input', { type: 'checkbox', value: key, 'aria-label': `Select ${item.name}` });
    const href = isPublisher() ? details : hrefOf(item);
    const link = el('a', { href, draggable: 'false' }, named(item.name));
    const notes = el(
      'div',
      { class: 'remarks' },
      this.#notes(item),
      el('span', { class: 'copies' }),
    );
    const title = el(
      'div',
      { class: 'item' },
      box,
      frame,
      el('div', { class: 'label' }, link, notes),
    );

    const current = () => [this.find(key) ?? item];
    const buttons = [
      ...itemButtons(['Download', 'Share', 'Rename', 'Remove'], current, this.signal),
      iconControl('a', 'Details', { href: details, draggable: 'false' }),
    ];
    for (const button of buttons) button.ariaLabel = `${button.title} ${item.name}`;

    return el(
      'tr',
      { role: 'row', 'data-key': key, draggable: String(isMovable(item)) },
      el('th', { scope: 'row', role: 'rowheader' }, title),
      el('td', { role: 'cell' }, item.size === null ? '–' : size(item.size)),
      el('td', { role: 'cell' }, time(item.time)),
      el('td', { role: 'cell' }, el('div', { class: 'row-actions' }, buttons)),
    );
  }

  /**
   * Renders what sets an item apart: where it is, whose it is, and when it expires.
   * @param {Item} item
   * @returns {HTMLElement[]}
   */
  #notes(item) {
    if (!isAtTop(item)) {
      const place = ancestorsOf(item).map(({ name }) => name);
      return this.#showsPlaces ? [el('span', {}, 'in ', el('bdi', {}, place.join(' / ')))] : [];
    }

    const { pin, published, earlier } = item.top;
    const prefix = isOurs(pin) ? 'also from' : 'from';
    const otherNames = sharedNames(pin).filter((name) => name !== item.name);
    const notes = [
      ...ownersOf(pin).map((owner) => label('owner', `${prefix} ${owner}`)),
      ...otherNames.map((name) => el('span', {}, 'also ', el('bdi', {}, name))),
    ];
    if (earlier.length) notes.push(el('span', {}, `${earlier.length + 1} versions`));
    if (published?.follows) notes.push(el('span', {}, `follows ${published.follows.source}`));
    if (pin && !pin.expire_at.startsWith('0001-')) {
      notes.push(el('span', {}, 'expires ', time(pin.expire_at)));
    }
    return notes;
  }

  /**
   * @param {Item} item
   * @param {HTMLElement | null} badge Says how many copies are missing.
   */
  showCopies(item, badge) {
    const place = this.rowOf(item)?.querySelector('.copies');
    if (place) fill(place, badge);
  }
}
