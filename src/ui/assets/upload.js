// @ts-check
// The upload queue. Uploads continue while the user switches views.

import { isGuest } from './about.js';
import { ONE_MACHINE, Unreachable, address, authorization, isAbort, parse, request, signedIn, visibleText } from './api.js';
import { errorText, note, number } from './dom.js';
import { addSkipped, emptiedDirectories, hiddenEntry } from './hidden.js';
import { announceChange } from './items.js';
import { inQuery } from './paths.js';
import { topItemsNamed } from './sources.js';
import { size } from './values.js';

/** @typedef {import('./types.js').Added} Added */
/** @typedef {{ path: string, file: File }} Item */

/** The files to upload, and the paths of the hidden entries that were skipped. @typedef {{ items: Item[], hidden: string[] }} Selection */

/** The files that become one pin, or one version of a folder. `route` has the query. @typedef {{ title: string, route: string, items: Item[], hidden: string[] }} Job */

/** @typedef {{ title: string, cid: string | null, error: string, warning: string, hasFolder: boolean }} Outcome */

/** Maximum number of files per upload. The browser keeps a name and a handle for each. */
export const MAX_FILES = 20000;

/** The storage key of the chosen CID version. */
const CID_VERSION_KEY = 'ipfs-cluster cid-version';

const READING = 'Reading the files…';

const STOPPED = 'Stopped; it is not stored.';

export const NO_SPACE = 'It does not fit into the free space. Remove files, and then free their space.';

const ONLY_HIDDEN = 'Nothing was uploaded, because the folder has only hidden files.';

/** @type {import('./hidden.js').Skipped} */
const NONE_SKIPPED = { count: 0, paths: [] };

const ON_ONE_MACHINE = 'Only one machine has it so far. Keep your own copy until another has it too.';

const MAY_BE_PINNED = 'Everything was sent, so it may be stored. Check the list of files.';

/** Maximum number of finished uploads that are listed. */
const MAX_OUTCOMES = 200;

/** @type {Job[]} */
const waiting = [];
let total = 0;
let sent = 0;
let isRunning = false;
/** Aborts the running upload. */
let stopped = new AbortController();
let n = { added: 0, failed: 0 };

/** The state of the upload queue. Outcomes are ordered newest first. */
export const uploads = {
  /** @type {number | null} The fraction sent so far, or null if no upload is running. */
  part: null,
  text: '',
  /** @type {Outcome[]} */
  outcomes: [],
  /** The hidden entries that were skipped since the queue was last idle. */
  skipped: NONE_SKIPPED,
  /** Whether the hidden files of directories are uploaded too. */
  includesHidden: false,
};

/** @type {Set<() => void>} */
const watchers = new Set();

/**
 * Calls `run` whenever the upload state changes, until `signal` is aborted.
 * @param {() => void} run
 * @param {AbortSignal} signal
 */
export function watchUploads(run, signal) {
  watchers.add(run);
  signal.addEventListener('abort', () => watchers.delete(run));
}

/** @param {Partial<typeof uploads>} change */
function show(change) {
  Object.assign(uploads, change);
  for (const run of [...watchers]) run();
}

/** Returns the CID version of uploads. `ipfs-cluster-ctl add` uses version 0 by default. */
export function cidVersion() {
  return localStorage.getItem(CID_VERSION_KEY) === '0' ? '0' : '1';
}

/** Sets the CID version of later uploads from this browser. @param {string} version */
export function setCidVersion(version) {
  localStorage.setItem(CID_VERSION_KEY, version);
}

/** Forgets the uploads that have finished. */
export function clearUploads() {
  show({ text: '', outcomes: [], skipped: NONE_SKIPPED });
}

/** Forgets the finished uploads if there is nothing to say about them. */
export function clearPlainSuccess() {
  const hasRemarks = uploads.skipped.count > 0 || uploads.outcomes.some(({ error, warning }) => error || warning);
  if (!isRunning && !hasRemarks) clearUploads();
}

/** Aborts the running upload and clears the queue. */
export function stopUploads() {
  waiting.length = 0;
  stopped.abort();
}

/**
 * Queues files for upload. Each top-level entry becomes its own pin, unless `isWrapped` puts all into one directory.
 * @param {Selection} selection
 * @param {string} name
 * @param {boolean} isWrapped
 */
export function upload(selection, name, isWrapped) {
  /** @type {Map<string, Job>} */
  const jobs = new Map();
  /** @param {string} path */
  const jobOf = (path) => {
    const top = isWrapped ? '' : path.split('/')[0] ?? '';
    const title = name || top;
    // If the content is already pinned, the pin keeps its options. Only a name that the user has typed replaces its name.
    const query = importQuery({ 'stream-channels': 'false', name: title, existing: name ? 'merge' : 'keep' });
    if (isWrapped) query.set('wrap-with-directory', 'true');

    const job = jobs.get(top) ?? { title, route: `/add?${query}`, items: [], hidden: [] };
    jobs.set(top, job);
    return job;
  };
  for (const item of selection.items) jobOf(item.path).items.push(item);
  for (const path of selection.hidden) jobOf(path).hidden.push(path);
  enqueue(selection, [...jobs.values()]);
}

/**
 * Queues files as one new version of a folder.
 * @param {Selection} selection
 * @param {string} directory The percent-encoded path of the folder, or of a directory in it.
 */
export function uploadToFolder(selection, directory) {
  const tops = new Set(selection.items.map(({ path }) => path.split('/')[0] ?? ''));
  const title = tops.size === 1 ? [...tops].join() : `${number(tops.size)} items`;
  enqueue(selection, [{ title, route: `/tree/changes?to=${inQuery(directory)}/&${importQuery({ 'escaped-names': 'true' })}`, ...selection }]);
}

/** @param {Record<string, string>} others */
function importQuery(others) {
  return new URLSearchParams({ 'cid-version': cidVersion(), 'raw-leaves': String(cidVersion() === '1'), ...others });
}

/** @param {Item[]} items */
function bytesOf(items) {
  return items.reduce((sum, { file }) => sum + file.size, 0);
}

/** @param {Selection} selection @param {Job[]} jobs */
function enqueue({ items, hidden }, jobs) {
  if (!items.length && !hidden.length) return note('The selection contains no files.');
  if (items.length > MAX_FILES) {
    return note(`The web UI uploads at most ${number(MAX_FILES)} files at once. For more, use ipfs-cluster-ctl put -r.`);
  }

  total += bytesOf(items);
  show({ skipped: addSkipped(isRunning ? uploads.skipped : NONE_SKIPPED, hidden) });
  waiting.push(...jobs);
  if (!isRunning) work();
}

async function work() {
  isRunning = true;
  stopped = new AbortController();
  n = { added: 0, failed: 0 };
  window.addEventListener('beforeunload', ask);
  for (let job = waiting.shift(); job; job = waiting.shift()) {
    const bytes = bytesOf(job.items);
    const title = visibleText(job.title);
    /** @type {Outcome} */
    const outcome = { title, cid: null, error: '', warning: '', hasFolder: job.items.some(({ path }) => path.includes('/')) };
    try {
      if (!job.items.length) throw new Error(ONLY_HIDDEN);
      const { cid, isOnOneMachine } = await store(job, (now) => {
        const all = Math.min(sent + Math.min(now, bytes), total);
        const more = waiting.length ? `, ${number(waiting.length)} more to come` : '';
        const how = now < bytes ? `${size(all)} of ${size(total)} sent` : 'sent; the peers are storing it';
        show({ part: total ? all / total : 1, text: `${title ? `${title}: ` : ''}${how}${more}` });
      });
      outcome.cid = cid;
      if (isOnOneMachine) outcome.warning = ON_ONE_MACHINE;
      n.added += 1;
    } catch (error) {
      outcome.error = isAbort(error) ? STOPPED : errorText(error);
      n.failed += 1;
      if (error instanceof Unreachable) {
        n.failed += waiting.length;
        waiting.length = 0;
      }
    }
    sent += bytes;
    announceChange();
    show({ outcomes: [outcome, ...uploads.outcomes].slice(0, MAX_OUTCOMES) });
  }
  window.removeEventListener('beforeunload', ask);
  [total, sent, isRunning] = [0, 0, false];
  const done = n.added === 1 && !n.failed ? 'Uploaded.' : `${number(n.added)} uploaded.`;
  show({ part: null, text: stopped.signal.aborted ? 'Stopped.' : n.failed ? `${n.added ? `${done} ` : ''}${number(n.failed)} failed.` : done });
}

/** Uploads a job, so that it is the newest version of its name. @param {Job} job @param {(bytes: number) => void} onProgress */
async function store(job, onProgress) {
  const { added, isOnOneMachine } = await send(job, onProgress);
  if ('folders' in added) return { cid: added.folders[0]?.cid ?? null, isOnOneMachine };

  // The root is the last entry of the response.
  const cid = [added].flat().at(-1)?.cid;
  if (!cid) throw new Error('The response has no CID, so it may not be stored.');
  if (!isGuest()) return { cid, isOnOneMachine };

  // A guest's pin keeps the time of its first upload, so an earlier version has to be stored anew.
  const rows = await topItemsNamed(job.title, stopped.signal);
  if (!rows.some(({ top }) => top.earlier.some((pin) => pin.cid === cid))) return { cid, isOnOneMachine };

  await request('DELETE', `/pins/${cid}`);
  return { cid, isOnOneMachine: (await send(job, onProgress)).isOnOneMachine };
}

/** Makes the browser ask for confirmation before leaving. @param {BeforeUnloadEvent} event */
function ask(event) {
  event.preventDefault();
}

/**
 * Returns the parts of an upload's request: its files, and the directories that had only hidden entries.
 * @param {Item[]} items
 * @param {string[]} hidden
 * @returns {Item[]}
 */
function partsOf(items, hidden) {
  const emptied = emptiedDirectories(items.map(({ path }) => path), hidden);
  if (!emptied.length) return items;

  const file = new File([], '', { type: 'application/x-directory' });
  const parts = [...items, ...emptied.map((path) => ({ path, file }))];
  // Sorting keeps the entries of each directory together, as the peer expects.
  return parts.sort((a, b) => (a.path < b.path ? -1 : 1));
}

/**
 * Sends one upload. It uses XMLHttpRequest, because fetch does not report upload progress.
 * @param {Job} job
 * @param {(bytes: number) => void} onProgress
 * @returns {Promise<{ added: Added | Added[] | import('./types.js').ChangedTree, isOnOneMachine: boolean }>}
 */
async function send({ route, items, hidden }, onProgress) {
  const form = new FormData();
  // The peer expects URL-encoded file names.
  for (const { path, file } of partsOf(items, hidden)) form.append('file', file, path.split('/').map(encodeURIComponent).join('/'));
  const { signal } = stopped;
  onProgress(0);
  // Check the credentials with a small request first, so that a large upload does not end in a 401.
  await request('GET', '/version', signal);
  for (;;) {
    const { status, text, failure, isOnOneMachine } = await new Promise((resolve, reject) => {
      const sending = new XMLHttpRequest();
      // Once the peer has the whole request, it may pin the content even if the connection closes.
      let isSent = false;
      sending.upload.addEventListener('load', () => { isSent = true; });
      sending.open('POST', address(route));
      for (const [name, value] of Object.entries(authorization())) sending.setRequestHeader(name, value);
      sending.upload.addEventListener('progress', (event) => onProgress(event.loaded));
      sending.addEventListener('load', () => resolve({
        status: sending.status,
        text: sending.responseText,
        failure: sending.getResponseHeader('X-Cluster-Failure'),
        isOnOneMachine: sending.getResponseHeader(ONE_MACHINE) !== null,
      }));
      sending.addEventListener('error', () => reject(new Error(isSent ? `The connection closed. ${MAY_BE_PINNED}` : 'The connection closed before the upload finished.')));
      sending.addEventListener('abort', () => reject(new Error(isSent ? `Stopped. ${MAY_BE_PINNED}` : STOPPED)));
      signal.addEventListener('abort', () => sending.abort(), { once: true });
      sending.send(form);
    });
    if (status === 401) {
      await signedIn();
      continue;
    }
    if (status < 400) return { added: text ? parse(text) : [], isOnOneMachine };
    if (failure === 'no_space') throw new Error(NO_SPACE);
    let message = `The upload failed with status ${status}.`;
    try {
      message = parse(text).message || message;
    } catch {
      // The body is not JSON, so it may come from a reverse proxy.
    }
    throw new Error(message);
  }
}

/**
 * Collects the files from the browser's file chooser.
 * @param {File[]} files
 * @param {boolean} includesHidden
 * @returns {Selection}
 */
export function chosen(files, includesHidden) {
  /** @type {Item[]} */
  const items = [];
  /** @type {Set<string>} */
  const hidden = new Set();
  for (const file of files) {
    // Chromium turns a backslash into a slash in the path, but not in the name.
    const path = file.webkitRelativePath.slice(0, -file.name.length) + file.name;
    const skipped = includesHidden ? null : hiddenEntry(path);
    if (skipped) hidden.add(skipped);
    else items.push({ path, file });
  }
  return { items, hidden: [...hidden] };
}

/**
 * Collects the dropped files, recursing into directories.
 * @param {DataTransfer} transfer
 * @param {boolean} includesHidden
 * @returns {Promise<Selection>}
 */
export async function dropped(transfer, includesHidden) {
  // Reading a large folder takes long. The result of an earlier upload must not pass for this one's.
  const reading = new AbortController();
  window.addEventListener('beforeunload', (event) => ask(event), { signal: reading.signal });
  if (!isRunning) show({ text: READING });

  try {
    return await readDropped(transfer, includesHidden);
  } catch (error) {
    if (!isRunning) show({ text: `Nothing was uploaded, because a file cannot be read: ${errorText(error)}` });
    throw error;
  } finally {
    reading.abort();
    if (uploads.text === READING) show({ text: '' });
  }
}

/**
 * @param {DataTransfer} transfer
 * @param {boolean} includesHidden
 * @returns {Promise<Selection>}
 */
async function readDropped(transfer, includesHidden) {
  /** @type {Item[]} */
  const items = [];
  /** @type {string[]} */
  const hidden = [];
  // The entries must be read synchronously, because they become invalid once the drop listener returns.
  const entries = [...transfer.items].map((item) => item.webkitGetAsEntry());
  /** @param {FileSystemEntry | null} entry */
  const take = async (entry) => {
    if (!entry || items.length > MAX_FILES) return;
    const path = entry.fullPath.replace(/^\//, '');
    if (!includesHidden && hiddenEntry(path)) {
      hidden.push(path);
      return;
    }
    if (entry.isFile) {
      const { file } = /** @type {FileSystemFileEntry} */ (entry);
      items.push({ path, file: await new Promise((resolve, reject) => file.call(entry, resolve, reject)) });
      return;
    }
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
    for (;;) {
      /** @type {FileSystemEntry[]} */
      const some = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
      if (!some.length) return;
      for (const one of some) await take(one);
    }
  };
  const empty = [];
  for (const entry of entries) {
    const before = items.length + hidden.length;
    await take(entry);
    if (entry && items.length + hidden.length === before) empty.push(`“${visibleText(entry.name)}”`);
  }
  // If nothing is uploaded at all, `upload` says why.
  if (empty.length && (items.length || hidden.length) && items.length <= MAX_FILES) note(`Folders without files were left out: ${empty.join(', ')}.`);
  return { items, hidden };
}
