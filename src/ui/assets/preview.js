// @ts-check
// Previews of files. Stored content never runs: text is inserted as text, and SVG is shown by <img> from a data: URL,
// which does not have the web UI's origin even if the user opens it in a tab. Other images, audio, video and PDF files
// become blobs with one of the media types below, so the browser never parses them as markup.

import { get, readBytes } from './api.js';
import { el } from './dom.js';
import { size } from './values.js';

/** How much of a text is shown. */
const MAX_TEXT_BYTES = 64e3;

/** Maximum size of an image that is shown. */
const MAX_IMAGE_BYTES = 50e6;

/** The media types of images, with the patterns of their first bytes. @type {[string, RegExp][]} */
const IMAGES = [
  ['image/png', /^\x89PNG/],
  ['image/jpeg', /^\xff\xd8\xff/],
  ['image/bmp', /^BM[^]{4}\0{4}/],
  ['image/gif', /^GIF8[79]a/],
  ['image/webp', /^RIFF[^]{4}WEBP/],
  ['image/avif', /^[^]{4}ftypavi[fs]/],
  ['image/svg+xml', /^(\xef\xbb\xbf)?\s*(<[?!][^>]*>\s*)*<svg[\s>]/],
];

/** Maximum size of an audio, video or PDF file that is shown. It is kept in memory, because a URL cannot carry a token. */
const MAX_MEDIA_BYTES = 64e6;

/** The media types of audio, video and PDF files, with the patterns of their first bytes. @type {[string, RegExp][]} */
const MEDIA = [
  ['application/pdf', /^%PDF-/],
  ['audio/mpeg', /^(ID3[\x02-\x04]|\xff[\xe2\xe3\xf2\xf3\xfa\xfb])/],
  ['audio/flac', /^fLaC[\0\x80]/],
  ['audio/wav', /^RIFF[^]{4}WAVE/],
  ['audio/ogg', /^OggS\0/],
  ['audio/mp4', /^\0[^]{3}ftypM4[AB]/],
  ['video/mp4', /^\0[^]{3}ftyp/],
  ['video/webm', /^\x1aE\xdf\xa3/],
];

/** @param {string} text */
const notice = (text) => el('p', { class: 'empty' }, text);

/**
 * Renders a file's preview, or the reason why it has none.
 * @param {string} path The route of the file. @param {string} name @param {number | null} knownBytes @param {AbortSignal} signal
 */
export async function preview(path, name, knownBytes, signal) {
  /** @type {number} */
  const bytes = knownBytes ?? (await get(`${path}?format=stat`, signal)).size;
  if (!bytes) return notice('This file is empty.');
  const start = await readBytes(path, MAX_TEXT_BYTES, signal);
  const isWhole = bytes <= MAX_TEXT_BYTES;
  const signature = String.fromCharCode(...start.subarray(0, 1024));
  const [type] = IMAGES.find(([, pattern]) => pattern.test(signature)) ?? [];
  if (type) {
    if (bytes > MAX_IMAGE_BYTES) return notice(`Images larger than ${size(MAX_IMAGE_BYTES)} have no preview.`);
    const blob = new Blob([isWhole ? start : await readBytes(path, bytes, signal)], { type });
    const src = type === 'image/svg+xml' ? await dataUrl(blob) : blobUrl(blob, signal);
    const image = el('img', { src, alt: `Preview of ${name}`, onerror: () => image.replaceWith(notice('The browser cannot show this image.')) });
    return image;
  }
  const [mediaType] = MEDIA.find(([, pattern]) => pattern.test(signature)) ?? [];
  if (mediaType) {
    if (bytes > MAX_MEDIA_BYTES) return notice(`Audio, video and PDF files larger than ${size(MAX_MEDIA_BYTES)} have no preview.`);
    if (mediaType === 'application/pdf' && !navigator.pdfViewerEnabled) return notice('This browser cannot show PDF files.');
    return media(new Blob([isWhole ? start : await readBytes(path, bytes, signal)], { type: mediaType }), name, signal);
  }
  const text = toText(start, isWhole);
  if (text === null) return notice('Only text, images, audio, video and PDF files have a preview.');
  return [
    el('pre', { tabindex: 0, role: 'region', 'aria-label': `Preview of ${name}` }, text),
    !isWhole && el('p', { class: 'soft cut' }, `Only the first ${size(MAX_TEXT_BYTES)} are shown.`),
  ];
}

/** Renders a player or a PDF viewer. @param {Blob} blob @param {string} name @param {AbortSignal} signal */
function media(blob, name, signal) {
  const src = blobUrl(blob, signal);
  if (blob.type === 'application/pdf') return el('iframe', { src, title: `Preview of ${name}` });
  const player = el(blob.type.startsWith('audio/') ? 'audio' : 'video', {
    src, controls: true, 'aria-label': `Preview of ${name}`, onerror: () => player.replaceWith(notice('The browser cannot play this file.')),
  });
  return player;
}

/** Decodes UTF-8 text, or returns null for binary data. @param {Uint8Array} bytes @param {boolean} isWhole */
function toText(bytes, isWhole) {
  try {
    // As a stream, the text may end in the middle of a character.
    const text = new TextDecoder('utf-8', { fatal: true }).decode(bytes, { stream: !isWhole });
    return text.includes('\0') ? null : text;
  } catch {
    return null;
  }
}

/** Returns a URL that lasts until `signal` is aborted. @param {Blob} blob @param {AbortSignal} signal */
function blobUrl(blob, signal) {
  signal.throwIfAborted();
  const url = URL.createObjectURL(blob);
  signal.addEventListener('abort', () => URL.revokeObjectURL(url));
  return url;
}

/** @param {Blob} blob @returns {Promise<string>} */
export function dataUrl(blob) {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.addEventListener('load', () => resolve(String(reader.result)));
    reader.addEventListener('error', () => reject(reader.error));
    reader.readAsDataURL(blob);
  });
}
