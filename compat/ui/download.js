// @ts-check
// Saves content to the user's disk. A download continues while the user switches views.

import { address, authorization, isAbort, request } from './api.js';
import { el, errorText } from './dom.js';
import { size } from './values.js';

/** Downloads up to this size are collected by the browser and saved without a question. */
const SMALL_BYTES = 32e6;

/** Maximum size of a download that the browser must collect because it cannot stream to a file. */
const MAX_COLLECTED_BYTES = 512e6;

const TOO_LARGE = `This browser downloads at most ${size(MAX_COLLECTED_BYTES)} while you are signed in. Use ipfs-cluster-ctl get.`;

/** How long the browser may take to start saving a collected download, in milliseconds. */
const SAVE_TIMEOUT = 60000;

/**
 * @param {string} path The route of the content, with its query.
 * @param {string} name The name of the saved file.
 * @param {number | null} bytes The approximate size, if it is known.
 */
export async function download(path, name, bytes) {
  // A link streams to disk, but it cannot carry a token.
  if (!authorization().Authorization) return el('a', { href: address(path), download: name }).click();
  /** @type {((options: { suggestedName: string }) => Promise<FileSystemFileHandle>) | undefined} */
  const chooseFile = Reflect.get(window, 'showSaveFilePicker');
  const file = chooseFile && (bytes ?? Infinity) > SMALL_BYTES ? await chooseFile({ suggestedName: name }) : null;
  if (!file && (bytes ?? 0) > MAX_COLLECTED_BYTES) throw new Error(TOO_LARGE);

  const stopped = new AbortController();
  const progress = el('span', { 'aria-live': 'off' }, `Downloading ${name}`);
  const node = el('div', { class: 'note' }, progress, el('button', { onclick: () => stopped.abort() }, 'Stop'));
  document.getElementById('notes')?.append(node);
  // Leaving the page would end the download.
  window.addEventListener('beforeunload', (event) => event.preventDefault(), { signal: stopped.signal });
  try {
    let received = 0;
    const body = (await request('GET', path, stopped.signal)).body?.pipeThrough(new TransformStream({
      transform(chunk, output) {
        received += chunk.length;
        if (!file && received > MAX_COLLECTED_BYTES) stopped.abort(new Error(TOO_LARGE));
        progress.textContent = `Downloading ${name}: ${size(received)}`;
        output.enqueue(chunk);
      },
    }));
    // The browser writes to a temporary file, and discards it if the stream fails.
    if (file) await body?.pipeTo(await file.createWritable());
    else save(await new Response(body).blob(), name);
    return `${name} was downloaded.`;
  } catch (error) {
    const cause = stopped.signal.reason ?? error;
    if (isAbort(cause)) return `The download of ${name} was stopped.`;
    throw new Error(`${name} was not downloaded. ${cause instanceof TypeError ? 'The transfer was cut off.' : errorText(cause)}`);
  } finally {
    stopped.abort();
    node.remove();
  }
}

/** @param {Blob} blob @param {string} name */
function save(blob, name) {
  // A blob's URL has the origin of the web UI, so its type must be one that the browser never runs.
  const href = URL.createObjectURL(new Blob([blob], { type: 'application/octet-stream' }));
  el('a', { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), SAVE_TIMEOUT);
}
