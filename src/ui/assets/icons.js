// @ts-check
// The icons of files, directories and actions.

import { svg } from './dom.js';

const SHEET = 'M14 3H7a2 2 0 0 0-2 2v14a2 2 0 0 0 2 2h10a2 2 0 0 0 2-2V8zM14 3v5h5';
const CROSS = 'M6 6l12 12M18 6L6 18';
const FRAME = 'M5 4h14a2 2 0 0 1 2 2v12a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2V6a2 2 0 0 1 2-2z';

/** The label and the outline of each kind of content other than a file. @type {Record<string, [string, string]>} */
const KINDS = {
  directory: ['Folder', 'M3 7a2 2 0 0 1 2-2h4l2 2.5h8a2 2 0 0 1 2 2V17a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2z'],
  symlink: ['Symbolic link', `${SHEET}M9 17l6-5M11 12h4v4`],
  other: ['Other data', 'M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9'],
};

/** The label and the outline of files, by their extension. @type {[RegExp, string, string][]} */
const FILES = [
  [/\.(png|jpe?g|gif|webp|avif|svg|bmp|ico|tiff?|heic)$/i, 'Image', `${FRAME}M3 17l5-5 5 5 3-3 5 5M15.5 9h.01`],
  [/\.(mp[34]|webm|mkv|mov|avi|og[gv]|opus|flac|wav|m4a)$/i, 'Audio or video', `${FRAME}M10 9v6l5-3z`],
  [/\.(zip|tar|t?gz|xz|zst|bz2|7z|rar|car)$/i, 'Archive', 'M3 4h18v4H3zM5 8v10a2 2 0 0 0 2 2h10a2 2 0 0 0 2-2V8M10 12h4'],
  [/\.(txt|md|pdf|docx?|odt|html?|css|js|json|csv|xml|ya?ml|log)$/i, 'Document', `${SHEET}M9 13h6M9 17h6`],
];

/** @param {string | null | undefined} kind The kind of content, if it is known. @param {string} name */
export function icon(kind, name) {
  const [label, outline] = KINDS[kind ?? ''] ?? FILES.find(([pattern]) => pattern.test(name))?.slice(1) ?? [kind === 'file' ? 'File' : 'Unknown kind', SHEET];
  const node = svg('svg', { class: kind === 'directory' ? 'icon folder' : 'icon', viewBox: '0 0 24 24', role: 'img', 'aria-label': String(label) });
  node.append(svg('path', { d: String(outline) }));
  return node;
}

/** The outline of each action's button. @type {Record<string, string>} */
const ACTIONS = {
  Download: 'M12 4v11M7 10l5 5 5-5M5 20h14',
  Share: 'M10 14a4 4 0 0 0 6 0l3-3a4 4 0 0 0-6-6l-1 1M14 10a4 4 0 0 0-6 0l-3 3a4 4 0 0 0 6 6l1-1',
  Rename: 'M4 20l1-4L16 5l3 3L8 19zM14 7l3 3',
  Remove: 'M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13',
  Move: 'M4 12h12M12 7l5 5-5 5M20 5v14',
  Details: 'M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18zM12 11v5M12 8h.01',
  Grid: 'M4 4h7v7H4zM13 4h7v7h-7zM4 13h7v7H4zM13 13h7v7h-7z',
  List: 'M4 6h16M4 12h16M4 18h16',
  Previous: 'M15 5l-7 7 7 7',
  Next: 'M9 5l7 7-7 7',
  Close: CROSS,
  'Close details': CROSS,
  'Clear selection': CROSS,
  'Copy CID': 'M9 9h11v11H9zM5 15H4V4h11v1',
};

/** @param {string} verb */
export function actionIcon(verb) {
  const node = svg('svg', { class: 'icon', viewBox: '0 0 24 24', 'aria-hidden': 'true' });
  node.append(svg('path', { d: ACTIONS[verb] ?? '' }));
  return node;
}
