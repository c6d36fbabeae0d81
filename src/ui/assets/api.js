// @ts-check
// The REST API client. It contacts only the peer that serves the web UI.

/** @typedef {import('./types.js').ClusterEvent} ClusterEvent */

/** The URL of the REST API, with the path prefix of a reverse proxy and a final slash. */
const ROOT = new URL('..', location.origin + location.pathname).href;

/** The storage key of the token. It includes the URL, because one origin may serve several clusters. */
const KEPT = `ipfs-cluster authorization ${ROOT}`;

/** The storage key of the recent events. */
export const EVENTS_KEY = `ipfs-cluster events ${ROOT}`;

/** An error response from the peer. */
export class Refused extends Error {
  /** @param {number} code @param {string} message */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/** The end of a list that the peer could not complete. The earlier documents are valid. @param {unknown} error @returns {error is Refused} */
function isIncomplete(error) {
  return error instanceof Refused && error.code === 500;
}

/** A network failure: the peer did not respond, or the response was cut off. */
export class Unreachable extends Error {
  constructor() {
    super('The peer cannot be reached.');
    this.name = 'Unreachable';
  }
}

/** @param {unknown} error */
export function isAbort(error) {
  return error instanceof DOMException && error.name === 'AbortError';
}

/** Rethrows a browser's network error as `Unreachable`. @param {unknown} error @returns {never} */
function broken(error) {
  throw error instanceof TypeError ? new Unreachable() : error;
}

/**
 * Runs requests, and fails with `Unreachable` if the peer stays silent. A power cut closes no connection.
 * @template T
 * @param {number} limit The longest silence, in milliseconds.
 * @param {AbortSignal} signal
 * @param {(signal: AbortSignal, heard: () => void) => Promise<T>} work It calls `heard` to start the limit anew.
 */
export async function withDeadline(limit, signal, work) {
  signal.throwIfAborted();
  const stop = new AbortController();
  const abort = () => stop.abort();
  signal.addEventListener('abort', abort);

  let timer = setTimeout(abort, limit);
  const heard = () => {
    clearTimeout(timer);
    timer = setTimeout(abort, limit);
  };

  try {
    return await work(stop.signal, heard);
  } catch (error) {
    throw stop.signal.aborted && !signal.aborted ? new Unreachable() : error;
  } finally {
    clearTimeout(timer);
    signal.removeEventListener('abort', abort);
  }
}

/** Bidirectional overrides, embeddings and isolates. They can disguise a name and reverse the sentence around it. */
const BIDI_CONTROLS = /[\u202a-\u202e\u2066-\u2069]/g;

/** Makes bidirectional controls in a string visible, as the shell does. @param {string} text */
export function visibleText(text) {
  return text.replace(BIDI_CONTROLS, (one) => `\\u{${one.charCodeAt(0).toString(16)}}`);
}

/**
 * Parses JSON from the peer and makes its strings safe to display.
 * @param {string} text
 * @param {string} [exactKey] The key whose values stay as they are, because requests repeat them.
 * @returns {any}
 */
export function parse(text, exactKey) {
  try {
    return JSON.parse(text, (key, value) => (typeof value === 'string' && key !== exactKey ? visibleText(value) : value));
  } catch {
    throw new Error(`The response of the peer is not valid: ${text.trim().slice(0, 100) || 'nothing'}`);
  }
}

/** @typedef {{ user: string, password: string, stays: boolean }} Credentials */

/**
 * Prompts the user for credentials. Set by app.js.
 * @type {(reason: string, wantsToken: boolean) => Promise<Credentials>}
 */
let ask = () => Promise.reject(new Refused(401, 'unauthorized'));

/** @type {Promise<void> | null} */
let asking = null;

/** @param {typeof ask} question */
export function whenUnauthorized(question) {
  ask = question;
}

/** The response header of a write that no second machine has confirmed. */
export const ONE_MACHINE = 'X-Cluster-One-Machine';

/** Tells the user about such a write. Set by app.js. */
let warn = () => {};

/** @param {typeof warn} warning */
export function whenOnOneMachine(warning) {
  warn = warning;
}

/** @returns {Record<string, string>} */
export function authorization() {
  const kept = sessionStorage.getItem(KEPT) ?? localStorage.getItem(KEPT);
  return kept ? { Authorization: kept } : {};
}

/**
 * Keeps a token in the browser's storage. Unlike a cookie, it is never sent with the requests of other sites.
 * @param {string} token @param {boolean} stays Whether it outlasts the tab.
 */
function keepToken(token, stays) {
  sessionStorage.removeItem(KEPT);
  (stays ? localStorage : sessionStorage).setItem(KEPT, `Bearer ${token}`);
}

function forgetToken() {
  sessionStorage.removeItem(KEPT);
  localStorage.removeItem(KEPT);
}

/** Forgets the token and the stored events, and reloads the page to clear what it shows. */
export function signOut() {
  forgetToken();
  sessionStorage.removeItem(EVENTS_KEY);
  location.reload();
}

/** Returns the URL of a route. @param {string} path The route's path, which starts with a slash. */
export function address(path) {
  return ROOT + path.slice(1);
}

/** @param {Response} response */
async function refusal(response) {
  const text = await response.text().catch(broken);
  try {
    return new Refused(response.status, parse(text).message || response.statusText);
  } catch {
    // The body is not JSON, so it may come from a reverse proxy.
    return new Refused(response.status, `The request failed with status ${response.status}. ${text.trim().slice(0, 200) || response.statusText}`);
  }
}

/** @type {RequestCredentials | undefined} */
let credentials;

/**
 * Decides whether requests carry the browser's own passwords and cookies. Normally they do not, so the browser never
 * asks for the peer's password and stores it where other sites could use it. But the peer serves the UI's files to
 * everyone. If one is refused, a reverse proxy requires the credentials with which the browser has loaded this page.
 * @returns {Promise<RequestCredentials>}
 */
async function credentialsMode() {
  if (credentials) return credentials;
  const options = /** @type {const} */ ({ credentials: 'omit', cache: 'no-store', redirect: 'manual' });
  const { ok, status, type } = await fetch(address('/ui/icon.svg'), options).catch(broken);
  if (ok) credentials = 'omit';
  if (status === 401 || status === 403 || type === 'opaqueredirect') credentials = 'same-origin';
  return credentials ?? 'omit';
}

/**
 * Sends a request to the REST API.
 * @param {string} method
 * @param {string} path
 * @param {Record<string, string>} headers
 * @param {AbortSignal} [signal]
 * @param {string} [body]
 */
async function send(method, path, headers, signal, body) {
  const mode = await credentialsMode();
  // The peer keeps successful reads with this header out of its default log.
  headers = { ...headers, 'X-Cluster-Console': '1' };
  return fetch(address(path), { method, headers, body, signal, credentials: mode, cache: 'no-store' }).catch(broken);
}

/** Exchanges the user's password for a token, so that the password need not be stored. */
async function signIn() {
  let reason = '';
  const wantsToken = (await send('GET', '/version', {})).headers.get('X-Cluster-Sign-In') === 'token';
  for (;;) {
    const { user, password, stays } = await ask(reason, wantsToken);
    // A scoped token is used as it is. If it is invalid, the next request prompts again.
    if (/^ipfsc_\w+$/.test(password)) {
      keepToken(password, stays);
      return;
    }
    if (wantsToken) {
      reason = 'This is not a token. A token begins with ipfsc_.';
      continue;
    }
    const bytes = new TextEncoder().encode(`${user}:${password}`);
    const basic = `Basic ${btoa(String.fromCharCode(...bytes))}`;
    const response = await send('POST', '/token', { Authorization: basic });
    if (response.ok) {
      keepToken((await response.json()).token, stays);
      return;
    }
    reason = 'The user name or password is wrong.';
  }
}

/** Exchanges the secret of a sign-in link for a token. @param {string} secret @param {boolean} stays */
export async function redeemSignIn(secret, stays) {
  const response = await send('POST', '/sign-in', { Authorization: `Bearer ${secret}` });
  if (!response.ok) throw await refusal(response);
  keepToken((await response.json()).token, stays);
  sessionStorage.removeItem(EVENTS_KEY);
}

/** Signs in. Concurrent callers share one prompt. */
export function signedIn() {
  asking ??= signIn().finally(() => {
    asking = null;
  });
  return asking;
}

/**
 * @param {string} method
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @param {Record<string, string>} [headers]
 * @param {string} [body]
 */
export async function request(method, path, signal, headers, body) {
  for (;;) {
    const sent = authorization();
    const response = await send(method, path, { ...headers, ...sent }, signal, body);
    if (response.headers.has(ONE_MACHINE)) warn();
    if (response.ok) return response;
    if (response.status !== 401) throw await refusal(response);
    // Prompt only if no other request has signed in since this one was sent.
    if (sent.Authorization === authorization().Authorization) {
      forgetToken();
      await signedIn();
    }
  }
}

/**
 * @template T
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @param {string} [exactKey] See `parse`.
 * @returns {Promise<T>}
 */
export async function get(path, signal, exactKey) {
  return parse(await (await request('GET', path, signal)).text().catch(broken), exactKey);
}

/**
 * Sends a JSON document, and returns that of the response.
 * @param {string} path
 * @param {unknown} document
 */
export async function post(path, document) {
  const response = await request('POST', path, undefined, { 'Content-Type': 'application/json' }, JSON.stringify(document));
  return parse(await response.text().catch(broken));
}

/**
 * Reads at most the first `limit` bytes of a response, even if a reverse proxy ignores the range.
 * @param {string} path @param {number} limit @param {AbortSignal} signal
 */
export async function readBytes(path, limit, signal) {
  const reader = (await request('GET', path, signal, { Range: `bytes=0-${limit - 1}` })).body?.getReader();
  const bytes = new Uint8Array(limit);
  let n = 0;
  while (reader && n < limit) {
    const part = (await reader.read().catch(broken)).value?.subarray(0, limit - n);
    if (!part) break;
    bytes.set(part, n);
    n += part.length;
  }
  await reader?.cancel().catch(broken);
  return bytes.subarray(0, n);
}

/** A browser hides the trailer with the late error of a list, so this asks for a last line that repeats it. */
const STREAM_END = { Prefer: 'stream-end' };

/** Returns false for that line, or throws its errors. @param {any} line */
function isItem(line) {
  if (line.stream_end?.length) throw new Refused(500, line.stream_end.join('; '));
  return !line.stream_end;
}

/**
 * Fetches one page of a list, with the cursor of the next page.
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<{ items: any[], next: string | null }>}
 */
export async function page(path, signal) {
  const response = await request('GET', path, signal, STREAM_END);
  const text = await response.text().catch(broken);
  const items = text.split('\n').filter((line) => line.trim()).map((line) => parse(line)).filter(isItem);
  return { items, next: response.headers.get('X-Next-Cursor') };
}

/**
 * Streams the JSON documents of a response. Stopping the iteration cancels the response.
 * @template T
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @param {string} [method]
 * @returns {AsyncGenerator<T, void, void>}
 */
export async function* lines(path, signal, method = 'GET') {
  const response = await request(method, path, signal, STREAM_END);
  if (response.status === 204 || !response.body) return;
  const reader = response.body.getReader();
  const decoder = new TextDecoder();
  let rest = '';
  try {
    for (;;) {
      const { done, value } = await reader.read().catch(broken);
      rest += decoder.decode(value, { stream: !done });
      const parts = rest.split('\n');
      rest = done ? '' : parts.pop() ?? '';
      for (const part of parts) {
        if (!part.trim()) continue;
        const item = parse(part);
        if (isItem(item)) yield item;
      }
      if (done) return;
    }
  } finally {
    // Cancelling fails if the request was already aborted, which is harmless.
    reader.cancel().catch(() => {});
  }
}

/**
 * Like `lines`, but passes the error of an incomplete list to `onGap`, so that its documents can be shown.
 * @template T
 * @param {string} path
 * @param {AbortSignal} signal
 * @param {(message: string) => void} onGap
 * @returns {AsyncGenerator<T, void, void>}
 */
export async function* linesWithGaps(path, signal, onGap) {
  try {
    yield* lines(path, signal);
  } catch (error) {
    if (!isIncomplete(error)) throw error;
    onGap(error.message);
  }
}

/**
 * Reads up to `limit` JSON documents of a response.
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<any[]>}
 */
export async function collect(path, signal, limit = Infinity, method = 'GET') {
  const items = [];
  for await (const item of lines(path, signal, method)) {
    if (items.push(item) >= limit) break;
  }
  return items;
}

/** How far before the newest event a new tab starts. Event IDs are close to the time in microseconds. */
const HISTORY = 600e6;

/** The precision with which the start of a shorter event log is found, in microseconds. */
const HISTORY_STEP = 250e3;

/** Maximum backoff between attempts to reconnect to the event stream, in milliseconds. */
const MAX_PAUSE = 15000;

/** The longest silence of the event stream, in milliseconds. The peer sends a heartbeat every 15 s. */
const MAX_SILENCE = 35000;

/** Returns the path of the event stream, resuming after an ID if one is given. @param {number | undefined} after */
const eventsAfter = (after) => (after === undefined ? '/events' : `/events?after=${after}`);

/**
 * Returns the ID after which a new tab reads events. The peer refuses IDs from before the start of its event log, so
 * that start is found by binary search.
 * @param {AbortSignal} signal
 */
async function historyStart(signal) {
  const [newest] = await collect('/events', signal, 1);
  /** @param {number} id */
  const isKept = (id) => collect(eventsAfter(id), signal, 1).then(() => true, (error) => {
    if (error instanceof Refused && error.code === 410) return false;
    throw error;
  });
  /** @type {number} */
  let kept = newest.id;
  let gone = Math.max(0, kept - HISTORY);
  if (await isKept(gone)) return gone;
  while (kept - gone > HISTORY_STEP) {
    const middle = gone + Math.floor((kept - gone) / 2);
    if (await isKept(middle)) kept = middle;
    else gone = middle;
  }
  return kept;
}

/**
 * Subscribes to the peer's events while the web UI is open. A hidden tab disconnects and later resumes, because
 * browsers allow only six connections per host across all tabs.
 * @param {(event: ClusterEvent) => void} onEvent
 * @param {(isLive: boolean) => void} onLive
 * @param {number | undefined} last The ID of the last event that this tab received before it was reloaded.
 */
export async function follow(onEvent, onLive, last) {
  let after = last;
  let needsHistory = !last;
  let pause = 1000;
  for (;;) {
    await seen();
    const stop = new AbortController();
    const hide = () => document.hidden && stop.abort();
    document.addEventListener('visibilitychange', hide);
    try {
      if (needsHistory) after = await withDeadline(MAX_SILENCE, stop.signal, historyStart);
      needsHistory = false;
      await withDeadline(MAX_SILENCE, stop.signal, async (signal, heard) => {
        /** @type {AsyncGenerator<ClusterEvent, void, void>} */
        const events = lines(eventsAfter(after), signal);
        for await (const event of events) {
          heard();
          pause = 1000;
          after = event.id;
          onLive(true);
          onEvent(event);
        }
      });
    } catch (error) {
      if (error instanceof Refused && error.code === 410) {
        onEvent({ id: 0, type: 'missed', at: new Date().toISOString() });
        after = undefined;
        continue;
      }
    } finally {
      document.removeEventListener('visibilitychange', hide);
    }
    if (!stop.signal.aborted) {
      onLive(false);
      await new Promise((resolve) => setTimeout(resolve, pause));
      pause = Math.min(pause * 2, MAX_PAUSE);
    }
  }
}

/** Resolves when the tab is visible. */
function seen() {
  return new Promise((resolve) => {
    if (!document.hidden) return resolve(undefined);
    const show = () => {
      if (document.hidden) return;
      document.removeEventListener('visibilitychange', show);
      resolve(undefined);
    };
    document.addEventListener('visibilitychange', show);
  });
}
