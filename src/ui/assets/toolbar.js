// @ts-check
// The controls above the file browser's list: the breadcrumb, the search and the buttons that add files.

import { may } from './about.js';
import { action, el, fill, named, set } from './dom.js';
import { mayUpload, takesHidden, uploadInto } from './drag.js';
import { actionIcon } from './icons.js';
import { iconControl } from './item-buttons.js';
import { ancestorsOf, hrefOf, keyOf } from './items.js';
import { createFolder } from './rename.js';
import { picker } from './upload-controls.js';

/** @typedef {import('./items.js').Item} Item */

/**
 * @typedef {object} ToolbarOwner
 * @property {(text: string) => void} onSearch
 * @property {() => void} onToggleGrid
 */

/** How long after the last keystroke a search starts, in milliseconds. */
const TYPING_PAUSE = 250;

/**
 * @param {ToolbarOwner} owner
 * @param {AbortSignal} signal
 */
export function toolbar(owner, signal) {
  /**
   * The open directory. Null is the top list, and undefined is an address that leads nowhere.
   * @type {Item | null | undefined}
   */
  let place;
  const title = el('h1', { tabindex: -1 });
  const above = el('span', { class: 'above' });
  const details = iconControl('a', 'Details', { 'aria-label': 'Details of this folder' });
  const crumbs = el('nav', { class: 'path', 'aria-label': 'Path' }, above, title, details);
  const { form, input } = searchForm(owner, signal);
  const layout = iconControl('button', 'Grid', { onclick: owner.onToggleGrid });

  /** @param {import('./upload.js').Selection} selection */
  const begin = (selection) => uploadInto(selection, place);
  const create = action('New folder', null, () => createFolder(place ?? null, signal));
  const more = el('a', { class: 'button', href: '#/add' }, 'More');
  const choices = [
    picker('Upload', false, begin, 'primary'),
    picker('Upload a folder', true, begin, undefined, () => takesHidden(place)),
  ];

  // A narrow screen folds these buttons into a menu.
  const menu = el(
    'div',
    { id: 'adding', class: 'adding', popover: true },
    ...choices,
    create,
    more,
  );
  menu.addEventListener('click', () => menu.matches(':popover-open') && menu.hidePopover());
  const open = el('button', { class: 'primary narrow', popovertarget: 'adding' }, 'Add');
  menu.hidden = true;
  open.hidden = true;

  const tools = el('div', { class: 'tools' }, form, layout, open, menu);
  return {
    node: el('div', { class: 'above-list' }, crumbs, tools),
    title,

    /**
     * @param {Item | null | undefined} directory
     * @param {string} text The search.
     */
    show(directory, text) {
      place = directory;
      fill(
        above,
        directory === null ? [] : [null, ...(place ? ancestorsOf(place) : [])].map(crumb),
      );
      fill(title, directory === undefined ? 'Not available' : named(directory?.name ?? 'Files'));
      details.hidden = !directory;
      set(details, 'href', `${hrefOf(directory)}?details`);

      if (document.activeElement !== input) input.value = text;
      form.hidden = directory === undefined;
      menu.hidden = !mayUpload(directory);
      open.hidden = menu.hidden;
      create.hidden = !may('write');
    },

    /** @param {boolean} isGrid */
    showLayout(isGrid) {
      const other = isGrid ? 'List' : 'Grid';
      layout.title = other;
      layout.ariaLabel = `Show as ${other.toLowerCase()}`;
      fill(layout, actionIcon(other));
    },
  };
}

/** @param {Item | null} place */
function crumb(place) {
  const attributes = { href: hrefOf(place), 'data-key': keyOf(place), draggable: 'false' };
  return el('a', attributes, place ? named(place.name) : 'Files');
}

/**
 * @param {ToolbarOwner} owner
 * @param {AbortSignal} signal
 */
function searchForm(owner, signal) {
  const input = el('input', {
    name: 'text',
    type: 'search',
    'aria-label': 'Search',
    placeholder: 'Search',
    autocomplete: 'off',
    spellcheck: 'false',
  });
  const form = el('form', { role: 'search' }, input);

  /** @type {number | undefined} */
  let typing;
  const search = () => {
    clearTimeout(typing);
    owner.onSearch(input.value.trim());
  };
  input.addEventListener('input', () => {
    clearTimeout(typing);
    typing = setTimeout(search, TYPING_PAUSE);
  });
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    search();
  });

  // A search that is still pending belongs to the previous address.
  window.addEventListener('hashchange', () => input.matches(':focus') || clearTimeout(typing), {
    signal,
  });
  signal.addEventListener('abort', () => clearTimeout(typing));
  return { form, input };
}
