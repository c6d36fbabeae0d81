// @ts-check
// Thumbnails. The browser downloads an image when it comes into view, and keeps a small copy.

import { readBytes } from './api.js';
import { el } from './dom.js';
import { savedName } from './download.js';
import { contentPath } from './items.js';
import { dataUrl } from './preview.js';

/** @typedef {import('./items.js').Item} Item */

const MAX_IMAGE_BYTES = 15e6;

/** A drawing is kept as it is, so it has a lower limit. */
const MAX_DRAWING_BYTES = 200e3;

/** The width of a thumbnail, in pixels. */
const WIDTH = 360;

/** The height at which a very tall image is cut off, in pixels. */
const MAX_HEIGHT = 720;

/** Number of concurrent downloads. A browser has six connections for all requests. */
const AT_ONCE = 3;

const MAX_CACHED = 2000;

/**
 * The URLs of thumbnails by CID, oldest first.
 * @type {Map<string, string>}
 */
const cache = new Map();

/** @param {Item} item */
export function isImage(item) {
  return item.kind === 'file' && /\.(png|jpe?g|gif|webp|avif|bmp|svg)$/i.test(savedName(item));
}

/** @param {Item} item */
function isDrawing(item) {
  return /\.svg$/i.test(savedName(item));
}

/**
 * Returns a function that gives a frame its item's thumbnail when the frame comes into view.
 * @param {AbortSignal} signal
 */
export function thumbnailLoader(signal) {
  /** @type {WeakMap<Element, Item>} */
  const items = new WeakMap();
  /**
   * The frames in view that have no image yet.
   * @type {Set<Element>}
   */
  const waiting = new Set();
  let nRunning = 0;

  const observer = new IntersectionObserver(
    (entries) => {
      for (const { target, isIntersecting } of entries) {
        if (isIntersecting) waiting.add(target);
        else waiting.delete(target);
      }
      while (nRunning < AT_ONCE && waiting.size) work();
    },
    { rootMargin: '200px' },
  );
  signal.addEventListener('abort', () => observer.disconnect());

  async function work() {
    nRunning += 1;
    for (const frame of waiting) {
      waiting.delete(frame);
      observer.unobserve(frame);
      const item = items.get(frame);
      // An image that cannot be read keeps its icon, and the viewer says why.
      const src = item && (await thumbnail(item, signal).catch(() => null));
      if (src) frame.replaceChildren(el('img', { src, alt: '', draggable: 'false' }));
    }
    nRunning -= 1;
  }

  return (/** @type {Element} */ frame, /** @type {Item} */ item) => {
    const limit = isDrawing(item) ? MAX_DRAWING_BYTES : MAX_IMAGE_BYTES;
    if (!isImage(item) || !item.size || item.size > limit) return;
    items.set(frame, item);
    observer.observe(frame);
  };
}

/**
 * @param {Item} item
 * @param {AbortSignal} signal
 */
async function thumbnail(item, signal) {
  const cached = cache.get(item.cid);
  if (cached) return cached;

  const bytes = await readBytes(`/content/${contentPath(item)}`, item.size ?? 0, signal);
  const url = isDrawing(item)
    ? await dataUrl(new Blob([bytes], { type: 'image/svg+xml' }))
    : await shrink(new Blob([bytes]));

  cache.set(item.cid, url);
  const [oldest] = cache.keys();
  if (oldest && cache.size > MAX_CACHED) cache.delete(oldest);
  return url;
}

/** @param {Blob} image */
async function shrink(image) {
  const bitmap = await createImageBitmap(image, { resizeWidth: WIDTH, resizeQuality: 'medium' });
  const canvas = el('canvas', { width: bitmap.width, height: Math.min(bitmap.height, MAX_HEIGHT) });
  canvas.getContext('2d')?.drawImage(bitmap, 0, 0);
  bitmap.close();
  return canvas.toDataURL('image/webp');
}
