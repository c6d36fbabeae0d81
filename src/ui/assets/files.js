// @ts-check
// The Files page: one browser for the top list, folders and pinned directories.
//
// The address says what is shown. `#/files/TOP/PATH` is a directory, or a file in the viewer. Its
// query can have a search (`text`), an `owner`, and the item of the side panel (`details`).

import { isGuest, isPublisher } from './about.js';
import { get, isAbort, Refused, Unreachable, visibleText } from './api.js';
import { counted, el, errorText, fill, number, renewing } from './dom.js';
import { acceptDrags, mayUpload } from './drag.js';
import { FileList } from './file-list.js';
import { iconControl, itemButtons } from './item-buttons.js';
import { ancestorsOf, fileChanges, hrefOf, isDirectory, isSegment, keyOf } from './items.js';
import { panel } from './panel.js';
import { usage } from './people.js';
import { watchCopies } from './row-copies.js';
import { directoryPages, findItem, Listing, searchPages, topPages } from './sources.js';
import { isImage } from './thumbnails.js';
import { toolbar } from './toolbar.js';
import { clearPlainSuccess } from './upload.js';
import { uploadReport } from './upload-controls.js';
import { Viewer } from './viewer.js';

/** @typedef {import('./items.js').Item} Item */

/** Number of pages that are read without scrolling. A list that fits into them is sorted. */
const FIRST_PAGES = 4;

/** Maximum number of search results. */
const MAX_RESULTS = 1000;

/** How often a list is read again without an event, in milliseconds. A guest gets no events. */
const RELOAD_EVERY = 15000;

/** How soon a list is read again while a new pin has no size, in milliseconds. */
const SIZE_RETRY = 2000;

/** For how long after its creation a pin can be expected to get a size, in milliseconds. */
const SIZE_TIMEOUT = 120000;

/** The characters that a name in a URL cannot have. A browser takes a backslash for a slash. */
const NEEDS_ESCAPE = /[^\w.~%$&+=:@!'()*,;-]/gu;

const CHANGES = /^(pinned|unpinned|reallocated|missed|started)$/;

/** @param {import('./types.js').View} view */
export function files(view) {
  new FilesPage(view).start();
}

function readAddress() {
  const [path = '', ...rest] = location.hash.replace(/^#\/?files/, '').split('?');
  const query = new URLSearchParams(rest.join('?'));
  const segments = path.split('/').filter(Boolean);
  return {
    // The names stay percent-encoded, because they need not be UTF-8.
    path: segments.map((segment) => segment.replace(NEEDS_ESCAPE, encodeURIComponent)),
    text: query.get('text') ?? '',
    owner: query.get('owner') ?? '',
    details: query.get('details'),
    filename: visibleText(query.get('filename') ?? ''),
  };
}

class FilesPage {
  /**
   * What the list shows. Its directory is null for the top, and undefined if there is none.
   * @type {{ directory: Item | null | undefined, text: string, owner: string }}
   */
  shown = { directory: undefined, text: '', owner: '' };
  /** @type {Listing | null} */
  listing = null;
  /** Whether the user has asked for an order, which needs all entries. */
  wantsOrder = false;
  /**
   * The layout that the user has chosen. Without one, images get a grid.
   * @type {boolean | null}
   */
  wantsGrid = null;
  /**
   * What a search has left out.
   * @type {Set<string>}
   */
  gaps = new Set();
  /** @type {{ key: string, stop: AbortController, parts: ReturnType<typeof panel> } | null} */
  openPanel = null;
  loading = new AbortController();
  isLoading = false;
  /** Whether another list is being read, which will replace the one that is shown. */
  isLeaving = false;
  /** Number of running requests for further pages. A reload would end them. */
  nReadings = 0;
  /** Whether a reload has had to wait. */
  isStale = false;
  status = el('p', { class: 'status', role: 'status' });
  empty = el('p', { class: 'empty', hidden: true });
  space = el('p', { class: 'soft' });
  selection = el('div', { class: 'actions toolbar', role: 'group', 'aria-label': 'Selection' });
  side = el('div', { class: 'side' });

  /** @param {import('./types.js').View} view */
  constructor(view) {
    const { signal } = view;
    this.view = view;
    this.bar = toolbar(
      { onSearch: (text) => this.search(text), onToggleGrid: () => this.toggleGrid() },
      signal,
    );
    this.list = new FileList(
      {
        detailsHref: (item) => this.listHref({ details: keyOf(item) }),
        onEnd: () => this.readMore(),
        onSort: () => this.sort(),
        onSelect: () => this.drawSelection(),
      },
      signal,
    );
    this.viewer = new Viewer(() => location.replace(this.listHref()), signal);
    this.renewCopies = watchCopies(this.list, signal);
    this.reload = renewing(signal, 500, () => this.refresh());
    this.page = el('div', { class: 'files' }, this.list.node, this.empty, this.status, this.space);
  }

  start() {
    const { root, signal, onEvent } = this.view;
    const browser = el('div', { class: 'browser' }, this.page, this.side);
    root.append(this.bar.node, uploadReport(signal, true), this.selection, browser);
    this.selection.hidden = true;

    const selection = () => this.list.selection();
    acceptDrags({ page: this.page, at: (node) => this.placeOf(node), selection }, signal);
    window.addEventListener('hashchange', () => this.onAddress(), { signal });
    fileChanges.addEventListener('change', this.reload.now, { signal });

    // A search reads many directories, so only the user's own changes repeat it.
    const reloadList = () => !this.shown.text && !document.hidden && this.reload();
    onEvent((event) => (CHANGES.test(event.type) ? reloadList() : this.renewCopies()));
    const timer = setInterval(reloadList, RELOAD_EVERY);
    signal.addEventListener('abort', () => {
      clearInterval(timer);
      this.loading.abort();
      this.openPanel?.stop.abort();
    });
    // The top list takes uploads before it has been read.
    if (!readAddress().path.length) {
      this.shown.directory = null;
      this.bar.show(null, readAddress().text);
    }
    this.load(true);
  }

  /**
   * Returns the address of the list.
   * @param {Record<string, string>} [changes]
   */
  listHref(changes = {}) {
    const { directory, text, owner } = this.shown;
    const pairs = Object.entries({ text, owner, ...changes }).filter(([, value]) => value);
    const query = String(new URLSearchParams(pairs));
    return hrefOf(directory) + (query ? `?${query}` : '');
  }

  /** @param {HTMLElement} node */
  placeOf(node) {
    const { directory } = this.shown;
    const { key } = node.dataset;
    if (key === undefined) return directory;
    if (key === '') return null;

    const ancestors = directory ? ancestorsOf(directory) : [];
    return this.list.find(key) ?? ancestors.find((ancestor) => keyOf(ancestor) === key);
  }

  onAddress() {
    const address = readAddress();
    const key = address.path.join('/');
    const { directory, text, owner } = this.shown;
    const isSameQuery = address.text === text && address.owner === owner;
    const isSameList = directory !== undefined && key === keyOf(directory) && isSameQuery;

    // A file of the list opens above it, so that the viewer leads to the list's other files.
    const item = this.list.find(key);
    if (this.isLeaving) this.load(true);
    else if (isSameList) this.drawOverlays(null);
    else if (item && !isDirectory(item)) this.drawOverlays(item);
    else this.load(true);
  }

  async refresh() {
    if (this.isLoading || this.nReadings) this.isStale = true;
    else await this.load(false);
  }

  /** @param {boolean} isNewAddress */
  async load(isNewAddress) {
    this.loading.abort();
    const loading = new AbortController();
    this.loading = loading;
    this.isLoading = true;
    this.isLeaving = isNewAddress;
    const hash = location.hash;

    try {
      await this.read(isNewAddress, loading.signal);
    } catch (error) {
      if (loading.signal.aborted || isAbort(error)) return;
      // The header reports a peer that does not respond, and the old list is still of use.
      const keepsList = !isNewAddress && (error instanceof Unreachable || hash !== location.hash);
      if (!keepsList) this.drawFailure(error);
    }
    if (loading.signal.aborted) return;

    this.isLoading = false;
    this.isLeaving = false;
    this.catchUp();
    if (this.list.isAtEnd()) this.readMore();
  }

  /**
   * @param {boolean} isNewAddress
   * @param {AbortSignal} signal
   */
  async read(isNewAddress, signal) {
    const wanted = await this.findList(isNewAddress, signal);
    const { directory, text, owner } = wanted;
    const gaps = new Set();
    let pages = directory ? directoryPages(directory, signal) : topPages('', owner, signal);
    if (text) pages = searchPages(directory, text, (gap) => gaps.add(gap), signal);

    // A reload replaces the list only when it is as long as before.
    const listing = new Listing(pages);
    const isSame = !isNewAddress && this.listing !== null;
    await listing.readUpTo(isSame ? (this.listing?.nPages ?? 1) : Number(!text));
    signal.throwIfAborted();

    const isNewPlace = keyOf(directory) !== keyOf(this.shown.directory);
    this.shown = { directory, text, owner };
    this.isLeaving = false;
    this.listing = listing;
    this.gaps = gaps;
    if (!isSame) this.enter(isNewPlace);
    this.draw();
    this.drawOverlays(this.viewedItem(wanted));

    const nPages = text || this.wantsOrder ? Infinity : FIRST_PAGES;
    while (this.mayReadMore() && listing.nPages < nPages) {
      await listing.readUpTo(listing.nPages + 1);
      this.draw();
    }
    this.drawOverlays(this.viewedItem(wanted));
    if (listing.items.some(awaitsSize)) setTimeout(this.reload, SIZE_RETRY);
    if (isGuest()) fill(this.space, usage((await get('/space', signal)).guests[0]));
  }

  /**
   * Finds the list that the address stands for, and the file to show above it.
   * @param {boolean} isNewAddress
   * @param {AbortSignal} signal
   */
  async findList(isNewAddress, signal) {
    const { path, text, owner, filename } = readAddress();
    if (!path.every(isSegment)) throw new Error('This is not a valid path.');

    const item = path.length ? await findItem(path, filename, signal) : null;
    if (item && isPublisher()) return { directory: null, text, owner, file: item, path };
    if (!item || isDirectory(item)) return { directory: item, text, owner, file: null, path };

    // On a reload, the viewer keeps the search from which it was opened.
    const around = isNewAddress ? { directory: ancestorsOf(item).at(-1), text, owner } : this.shown;
    const parent = keyOf(around.directory);
    const directory = parent ? await findItem(parent.split('/'), '', signal) : null;
    return { directory, text: around.text, owner: around.owner, file: item, path };
  }

  /**
   * Returns the file of the present address, which may have changed since it was looked up.
   * @param {{ file: Item | null, path: string[] }} found
   */
  viewedItem({ file, path }) {
    const key = readAddress().path.join('/');
    if (key === path.join('/')) return file;

    const item = this.list.find(key);
    return item && !isDirectory(item) ? item : null;
  }

  /** @param {boolean} isNewPlace */
  enter(isNewPlace) {
    this.wantsOrder = false;
    this.list.reset();
    if (!isNewPlace) return;

    this.wantsGrid = null;
    clearPlainSuccess();
    this.bar.title.focus({ preventScroll: true });
    window.scrollTo(0, 0);
  }

  mayReadMore() {
    const { listing } = this;
    if (!listing || listing.isComplete || listing.isFull()) return false;
    return !this.shown.text || listing.items.length < MAX_RESULTS;
  }

  async readMore() {
    if (!this.isLoading && !this.nReadings && this.mayReadMore()) await this.readPages(1);
  }

  async sort() {
    this.wantsOrder = true;
    this.draw();
    if (!this.shown.text) await this.readPages(Infinity);
  }

  /** @param {number} nPages */
  async readPages(nPages) {
    const { listing } = this;
    this.nReadings += 1;
    try {
      await listing?.readUpTo(listing.nPages + nPages);
      if (listing === this.listing) this.draw();
    } catch (error) {
      if (!isAbort(error)) this.drawFailure(error);
    }
    this.nReadings -= 1;
    this.catchUp();
  }

  /** Makes up for a reload that had to wait. */
  catchUp() {
    if (this.isStale) this.reload.now();
    this.isStale = false;
  }

  /** @param {string} text */
  search(text) {
    if (text === this.shown.text) return;

    // One search is one step in the browser's history, however many keys it takes.
    const href = this.listHref({ text, owner: '' });
    if (this.shown.text) location.replace(href);
    else location.hash = href;
  }

  toggleGrid() {
    this.wantsGrid = !this.list.node.classList.contains('grid');
    this.draw();
  }

  draw() {
    const { directory, text } = this.shown;
    const items = this.listing?.items ?? [];
    const isComplete = this.listing?.isComplete ?? true;
    const isGrid = this.wantsGrid ?? (!text && items.filter(isImage).length > items.length / 2);

    this.bar.show(directory, text);
    this.bar.showLayout(isGrid);
    this.list.setGrid(isGrid);
    const isSorted = isComplete || this.wantsOrder;
    this.list.show(items, { isSorted, showsPlaces: Boolean(text) });

    this.empty.hidden = items.length > 0 || !isComplete;
    this.empty.textContent = this.emptyText();
    fill(this.status, this.statusText());
    this.renewCopies();
  }

  emptyText() {
    const { directory, text, owner } = this.shown;
    if (text) return 'Nothing matches.';
    if (owner) return 'Nothing is stored.';

    const fact = directory ? 'This folder is empty.' : 'Nothing is stored yet.';
    return mayUpload(directory) ? `${fact} Drop files or folders here.` : fact;
  }

  statusText() {
    const { text, owner } = this.shown;
    const n = this.listing?.items.length ?? 0;
    const gaps = [...this.gaps].slice(0, 3).join(' ');
    const all = owner && [
      ` from ${visibleText(owner)}. `,
      el('a', { href: '#/files' }, 'Show all'),
    ];
    if (this.listing?.isComplete) {
      return [n || owner ? counted(n, 'item', 'items') : '', ...(all || []), gaps && `. ${gaps}`];
    }

    if (text) return this.mayReadMore() ? 'Searching' : `The first ${number(n)} results. ${gaps}`;
    if (!this.mayReadMore()) return `Only the first ${number(n)} are listed.`;
    if (this.wantsOrder) return 'Reading all items to sort them';
    return `More than ${number(n)} items. To sort them, click on a column’s header.`;
  }

  /** @param {unknown} error */
  drawFailure(error) {
    const isAbsent = error instanceof Refused && (error.code === 404 || error.code === 400);
    this.shown = { directory: undefined, text: '', owner: '' };
    this.listing = null;
    this.list.reset();
    this.bar.show(undefined, '');
    this.drawOverlays(null);

    this.empty.hidden = false;
    this.empty.textContent = isAbsent ? 'There is no such file or folder.' : errorText(error);
    fill(this.status);
  }

  drawSelection() {
    const current = () => this.list.selection();
    const n = current().length;
    this.selection.hidden = !n;
    if (!n) return;

    const clear = iconControl('button', 'Clear selection', { onclick: () => this.list.select([]) });
    const buttons = itemButtons(['Download', 'Move', 'Remove'], current, this.view.signal);
    fill(this.selection, el('span', {}, `${number(n)} selected`), buttons, clear);
  }

  /**
   * Shows the viewer and the panel that the address asks for.
   * @param {Item | null} file
   */
  drawOverlays(file) {
    const { details } = readAddress();
    const viewed = isPublisher() ? null : file;
    const closed = viewed ? null : this.viewer.item;
    if (viewed) {
      const others = this.list.items.filter((item) => !isDirectory(item));
      this.viewer.show(viewed, others, details !== null);
    } else {
      this.viewer.hide();
    }

    const own = file ?? this.shown.directory;
    const described = details ? this.list.find(details) : own;
    this.drawPanel(details === null ? null : (described ?? null), viewed);
    if (closed) this.list.rowOf(closed)?.querySelector('a')?.focus();
    document.title = `${own?.name ?? 'Files'} – IPFS Cluster`;
  }

  /**
   * @param {Item | null} item
   * @param {Item | null} viewed
   */
  drawPanel(item, viewed) {
    const key = item ? `${keyOf(item)} ${Boolean(viewed)}` : '';
    const old = this.openPanel;
    if (old && old.key !== key) {
      old.stop.abort();
      old.parts.node.remove();
      this.openPanel = null;
    }
    if (!item) return;

    if (!this.openPanel) {
      const stop = new AbortController();
      const close = () => {
        location.replace(viewed ? hrefOf(viewed) : this.listHref());
        const link = viewed ? this.viewer.node : this.list.rowOf(item)?.querySelector('a');
        (link ?? this.bar.title).focus();
      };
      const parts = panel(item, close, { signal: stop.signal, onEvent: this.view.onEvent });
      this.openPanel = { key, stop, parts };
      (viewed ? this.viewer.side : this.side).append(parts.node);
      parts.node.focus({ preventScroll: true });
    }
    this.openPanel.parts.update(item);
  }
}

/**
 * Returns whether the peer is likely to learn an item's size soon. No event announces that.
 * @param {Item} item
 */
function awaitsSize({ size, time }) {
  return size === null && !isPublisher() && Date.now() - Date.parse(time ?? '') < SIZE_TIMEOUT;
}
