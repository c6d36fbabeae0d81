// @ts-check
// The Activity view: current problems and recent events.

import { EVENTS_KEY } from './api.js';
import { badge, el, fill, nameAndCid, poll, renewing, short, time } from './dom.js';
import { filesOf, lastLabel } from './file-info.js';
import { banner, health, problemList } from './health.js';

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
  events.unshift(event);
  events.length = Math.min(events.length, MAX_EVENTS);
  store();
}

/** Gives the newest events of unnamed pins their file names. @param {number} limit @param {AbortSignal} signal */
export async function nameEvents(limit, signal) {
  const unnamed = events.slice(0, limit).filter((event) => event.cid && !event.name && lookups.get(event) !== -Infinity);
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

/** Renders the newest events as list items. @param {number} limit */
export function eventItems(limit) {
  if (!events.length) return [el('li', { class: 'soft' }, 'There are no recent events.')];
  return events.slice(0, limit).map((event) => el('li', {}, el('span', { class: 'soft' }, time(event.at)), ' ', ...describe(event)));
}

/** @param {View} view */
export function activity(view) {
  const alerts = el('div');
  const list = el('ul', { class: 'plain card' });
  view.root.append(el('h1', {}, 'Activity'), el('h2', {}, 'Alerts'), alerts, el('h2', {}, 'Events'), list);
  const renew = renewing(view.signal, 500, async () => fill(list, eventItems(MAX_EVENTS)));
  renew();
  view.onEvent(renew);
  poll(view, 10000, async () => {
    const found = await health(view.signal);
    fill(alerts, banner(found), problemList(found.problems));
    await nameEvents(MAX_EVENTS, view.signal);
    renew();
  });
}

/** Formats an event as a sentence. @param {ClusterEvent} event @returns {import('./dom.js').Child[]} */
function describe(event) {
  const pin = event.cid ? [nameAndCid(event.cid, lastLabel(event))] : [];
  const peer = event.peername || short(event.peer ?? '');
  switch (event.type) {
    case 'pinned': return [...pin, ' was pinned'];
    case 'unpinned': return [...pin, ' was unpinned'];
    case 'reallocated': return [...pin, ' was allocated to other peers'];
    case 'state': return [...pin, ` on ${peer} `, badge(event.status ?? '')];
    case 'error': return [...pin, ` on ${peer} `, badge(event.status ?? ''), ` ${event.error ?? ''}`];
    case 'peer_up': return [`${peer} is online`];
    case 'peer_down': return [`${peer} is offline`];
    case 'write': return [`The token “${event.token ?? ''}” sent ${event.name ?? ''}`];
    case 'started': return [`${peer} has started`];
    case 'missed': return ['Some events were missed'];
    default: return [event.type];
  }
}
