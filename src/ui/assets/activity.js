// @ts-check
// The Activity view: recent events.

import { EVENTS_KEY } from './api.js';
import { badge, el, fill, isBad, pinLink, poll, renewing, short, time } from './dom.js';
import { filesOf, lastLabel } from './file-info.js';
import { remedy } from './remedy.js';

/** @typedef {import('./types.js').ClusterEvent} ClusterEvent */
/** @typedef {import('./types.js').View} View */

/** Maximum number of events kept in memory. */
const MAX_EVENTS = 200;

/** For how long a file name is looked up for an event, in milliseconds. The peer may learn it after the event. */
const NAME_TIMEOUT = 5000;

/** When each event's file name was first looked up, or -Infinity after the last try. @type {WeakMap<ClusterEvent, number>} */
const lookups = new WeakMap();

/** The received events, newest first. @type {ClusterEvent[]} */
const events = restore();

/** Returns the events that this tab stored before it was reloaded. @returns {ClusterEvent[]} */
function restore() {
  try {
    return [...JSON.parse(sessionStorage.getItem(EVENTS_KEY) ?? '[]')];
  } catch {
    return [];
  }
}

/** Stores the events for the next reload, at most twice a second. */
const store = renewing(new AbortController().signal, 500, async () => {
  try {
    sessionStorage.setItem(EVENTS_KEY, JSON.stringify(events));
  } catch {
    // The storage is full. After a reload, the peer sends the events since the last stored one.
  }
});

export function lastEventId() {
  return events[0]?.id;
}

/** @param {ClusterEvent} event */
export function remember(event) {
  // Every metric of an offline peer raises an alert. The `peer_down` event and the health summary report it once.
  if (event.type === 'alert') return;
  // The steps of a successful pin would bury everything else.
  if (event.type === 'state' && !isBad(event.status ?? '')) return;
  events.unshift(event);
  events.length = Math.min(events.length, MAX_EVENTS);
  store();
}

/** Gives the newest events of unnamed pins their file names. @param {AbortSignal} signal */
async function nameEvents(signal) {
  const unnamed = events.filter((event) => event.cid && !event.name && lookups.get(event) !== -Infinity);
  if (!unnamed.length) return;
  const now = performance.now();
  await filesOf(unnamed.map(({ cid = '' }) => cid), signal);
  for (const event of unnamed) {
    event.name = lastLabel(event);
    const first = lookups.get(event) ?? now;
    lookups.set(event, now - first > NAME_TIMEOUT ? -Infinity : first);
  }
  store();
}

/** Renders the newest events as list items. */
function eventItems() {
  if (!events.length) return [el('li', { class: 'soft' }, 'There are no recent events.')];
  return events.map((event) => el('li', {}, el('span', { class: 'soft' }, time(event.at)), ' ', ...describe(event)));
}

/** @param {View} view */
export function activity(view) {
  const list = el('ul', { class: 'plain card' });
  view.root.append(el('h1', { class: 'hidden' }, 'Activity'), list);
  const renew = renewing(view.signal, 500, async () => fill(list, eventItems()));
  renew();
  view.onEvent(renew);
  poll(view, 10000, async () => {
    await nameEvents(view.signal);
    renew();
  });
}

/** Formats an event as a sentence. @param {ClusterEvent} event @returns {import('./dom.js').Child[]} */
function describe(event) {
  const pin = event.cid ? [pinLink(event.cid, lastLabel(event))] : [];
  const peer = event.peername || short(event.peer ?? '');
  switch (event.type) {
    case 'pinned': return [...pin, ' was added or changed'];
    case 'unpinned': return [...pin, ' was removed'];
    case 'reallocated': return [...pin, ' was assigned to other peers'];
    case 'state': return [...pin, ` on ${peer} `, badge(event.status ?? '')];
    case 'error': return [...pin, ` on ${peer} `, badge(event.status ?? ''), ` ${remedy(event.failure)?.cause ?? event.error ?? ''}`];
    case 'peer_up': return [`${peer} is online`];
    case 'peer_down': return [`${peer} is offline`];
    case 'write': return [`The token “${event.token ?? ''}” sent ${event.name ?? ''}`];
    case 'started': return [`${peer} has started`];
    case 'missed': return ['Some events were missed'];
    default: return [event.type];
  }
}
