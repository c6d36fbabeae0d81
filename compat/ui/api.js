// @ts-check
// Requests to the peer that serves this page, and to no other host.

/** @typedef {import('./types.js').ClusterEvent} ClusterEvent */

const KEPT = 'ipfs-cluster authorization';

/** A request that the peer refused. */
export class Refused extends Error {
  /** @param {number} code @param {string} message */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/** The peer did not answer, or stopped in the middle of it. */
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

/** What a broken connection makes a browser throw, as an error of ours. @param {unknown} error @returns {never} */
function broken(error) {
  throw error instanceof TypeError ? new Unreachable() : error;
}

/** Bidirectional overrides, embeddings and isolates. They can disguise a name and reverse the sentence around it. */
const BIDI_CONTROLS = /[\u202a-\u202e\u2066-\u2069]/g;

/** Makes bidirectional controls in a string visible, as the shell does. @param {string} _key @param {unknown} value */
function visible(_key, value) {
  return typeof value === 'string' ? value.replace(BIDI_CONTROLS, (one) => `\\u{${one.charCodeAt(0).toString(16)}}`) : value;
}

/** A document of the peer, with its strings ready to be shown. @param {string} text @returns {any} */
export function parse(text) {
  try {
    return JSON.parse(text, visible);
  } catch {
    throw new Error(`The peer has sent what this page cannot read: ${text.trim().slice(0, 100) || 'nothing'}`);
  }
}

/** Asks the user who they are; set by the page. @type {(reason: string) => Promise<{ user: string, password: string }>} */
let ask = () => Promise.reject(new Refused(401, 'unauthorized'));

/** @type {Promise<void> | null} */
let asking = null;

/** @param {typeof ask} question */
export function whenUnauthorized(question) {
  ask = question;
}

/** @returns {Record<string, string>} */
export function authorization() {
  const kept = sessionStorage.getItem(KEPT);
  return kept ? { Authorization: kept } : {};
}

/** @param {string} path */
export function address(path) {
  return new URL(path, location.origin).href;
}

/** @param {Response} response */
async function refusal(response) {
  const text = await response.text().catch(broken);
  try {
    return new Refused(response.status, parse(text).message || response.statusText);
  } catch {
    // a proxy before the peer, perhaps
    return new Refused(response.status, `The answer is ${response.status}. ${text.trim().slice(0, 200) || response.statusText}`);
  }
}

/**
 * The browser keeps no password and adds none: requests of other pages are never signed in.
 * @param {string} method
 * @param {string} path
 * @param {Record<string, string>} headers
 * @param {AbortSignal} [signal]
 */
function send(method, path, headers, signal) {
  return fetch(address(path), { method, headers, signal, credentials: 'omit', cache: 'no-store' }).catch(broken);
}

/** Gets a token for a user, so that the password need not be kept. */
async function signIn() {
  let reason = '';
  for (;;) {
    const { user, password } = await ask(reason);
    // A scoped token is its own credential. If it is wrong, the next request asks again.
    if (/^ipfsc_\w+$/.test(password)) {
      sessionStorage.setItem(KEPT, `Bearer ${password}`);
      return;
    }
    const bytes = new TextEncoder().encode(`${user}:${password}`);
    const basic = `Basic ${btoa(String.fromCharCode(...bytes))}`;
    const response = await send('POST', '/token', { Authorization: basic });
    if (response.ok) {
      sessionStorage.setItem(KEPT, `Bearer ${(await response.json()).token}`);
      return;
    }
    reason = 'The peer does not know this user with this password.';
  }
}

/** Signs in, once for all requests that wait for it. */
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
 */
export async function request(method, path, signal) {
  for (;;) {
    const sent = authorization();
    const response = await send(method, path, sent, signal);
    if (response.ok) return response;
    if (response.status !== 401) throw await refusal(response);
    // another request may have signed in meanwhile
    if (sent.Authorization === authorization().Authorization) {
      sessionStorage.removeItem(KEPT);
      await signedIn();
    }
  }
}

/**
 * @template T
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export async function get(path, signal) {
  return parse(await (await request('GET', path, signal)).text().catch(broken));
}

/**
 * The documents of a page of a list, and the cursor of the next one.
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<{ items: any[], next: string | null }>}
 */
export async function page(path, signal) {
  const response = await request('GET', path, signal);
  const text = await response.text().catch(broken);
  const items = text.split('\n').filter((line) => line.trim()).map(parse);
  return { items, next: response.headers.get('X-Next-Cursor') };
}

/**
 * The documents of a long answer, as they come. Who stops reading stops the answer.
 * @template T
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @param {string} [method]
 * @returns {AsyncGenerator<T, void, void>}
 */
export async function* lines(path, signal, method = 'GET') {
  const response = await request(method, path, signal);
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
      for (const part of parts) if (part.trim()) yield parse(part);
      if (done) return;
    }
  } finally {
    // an answer that was aborted is cancelled already
    reader.cancel().catch(() => {});
  }
}

/** Longest pause before the next attempt to follow the events, in milliseconds. */
const MAX_PAUSE = 15000;

/** The events of the peer from now on, or from where a break was. @param {number | undefined} after */
const eventsAfter = (after) => (after === undefined ? '/events' : `/events?after=${after}`);

/**
 * Follows the events of the peer for as long as the page is open. A hidden tab follows nothing, as browsers give
 * all tabs of a host six connections together; it goes on where it was.
 * @param {(event: ClusterEvent) => void} onEvent
 * @param {(isLive: boolean) => void} onLive
 */
export async function follow(onEvent, onLive) {
  /** @type {number | undefined} */
  let after;
  let pause = 1000;
  for (;;) {
    await seen();
    const stop = new AbortController();
    const hide = () => document.hidden && stop.abort();
    document.addEventListener('visibilitychange', hide);
    try {
      /** @type {AsyncGenerator<ClusterEvent, void, void>} */
      const events = lines(eventsAfter(after), stop.signal);
      for await (const event of events) {
        pause = 1000;
        after = event.id;
        onLive(true);
        onEvent(event);
      }
    } catch (error) {
      if (error instanceof Refused && error.code === 410) {
        after = undefined;
        onEvent({ id: 0, type: 'missed', at: new Date().toISOString() });
        continue;
      }
      // a peer of an earlier version has none, and will not have any soon
      if (error instanceof Refused && error.code === 404) pause = MAX_PAUSE;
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

/** Resolves when the page is visible. */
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
