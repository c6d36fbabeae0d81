// @ts-check
// Previews of images and text. Stored content never runs: text is inserted as text, and images are shown by <img>
// from data: URLs, which do not have the web UI's origin even if the user opens them in a tab.

import { readBytes } from './api.js';
import { el } from './dom.js';
import { size } from './values.js';

/** How much of a text is shown. */
const MAX_TEXT_BYTES = 64 * 2 ** 10;

/** Maximum size of an image that is shown. */
const MAX_IMAGE_BYTES = 10 * 2 ** 20;

/** The media types of images, with the patterns of their first bytes. @type {[string, RegExp][]} */
const IMAGES = [
  ['image/png', /^\x89PNG/],
  ['image/jpeg', /^\xff\xd8\xff/],
  ['image/gif', /^GIF8[79]a/],
  ['image/webp', /^RIFF[^]{4}WEBP/],
  ['image/avif', /^[^]{4}ftypavi[fs]/],
  ['image/svg+xml', /^(\xef\xbb\xbf)?\s*(<[?!][^>]*>\s*)*<svg[\s>]/],
];

/** @param {string} text */
const notice = (text) => el('p', { class: 'empty' }, text);

/**
 * Renders a file's preview, or the reason why it has none.
 * @param {string} path The route of the file. @param {string} name @param {number} bytes @param {AbortSignal} signal
 */
export async function preview(path, name, bytes, signal) {
  if (!bytes) return notice('This file is empty.');
  const start = await readBytes(path, MAX_TEXT_BYTES, signal);
  const isWhole = bytes <= MAX_TEXT_BYTES;
  const signature = String.fromCharCode(...start.subarray(0, 1024));
  const [type] = IMAGES.find(([, pattern]) => pattern.test(signature)) ?? [];
  if (type) {
    if (bytes > MAX_IMAGE_BYTES) return notice(`Images larger than ${size(MAX_IMAGE_BYTES)} have no preview.`);
    const src = await dataUrl(new Blob([isWhole ? start : await readBytes(path, MAX_IMAGE_BYTES, signal)], { type }));
    const image = el('img', { src, alt: `Preview of ${name}`, onerror: () => image.replaceWith(notice('The browser cannot show this image.')) });
    return image;
  }
  const text = toText(start, isWhole);
  if (text === null) return notice('Only images and text have a preview.');
  return [
    el('pre', { tabindex: 0, role: 'region', 'aria-label': `Preview of ${name}` }, text),
    !isWhole && el('p', { class: 'soft cut' }, `Only the first ${size(MAX_TEXT_BYTES)} are shown.`),
  ];
}

/** Decodes UTF-8 text, or returns null for binary data. @param {Uint8Array} bytes @param {boolean} isWhole */
function toText(bytes, isWhole) {
  try {
    // As a stream, the text may end in the middle of a character.
    const text = new TextDecoder('utf-8', { fatal: true }).decode(bytes, { stream: !isWhole });
    return text.includes('\0') || text.startsWith('%PDF-') ? null : text;
  } catch {
    return null;
  }
}

/** @param {Blob} blob @returns {Promise<string>} */
function dataUrl(blob) {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.addEventListener('load', () => resolve(String(reader.result)));
    reader.addEventListener('error', () => reject(reader.error));
    reader.readAsDataURL(blob);
  });
}
