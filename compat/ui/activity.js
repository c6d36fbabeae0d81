// @ts-check
// The Activity view: alerts, and the events received since the web UI was opened.

import { get, parse } from './api.js';
import { badge, cidLink, el, fill, named, renewing, short, time } from './dom.js';

/** @typedef {import('./types.js').ClusterEvent} ClusterEvent */
/** @typedef {import('./types.js').View} View */

/** Maximum number of events kept in memory. */
const MAX_EVENTS = 200;

/** The received events, newest first. @type {ClusterEvent[]} */
const events = [];

/** @param {ClusterEvent} event */
export function remember(event) {
  events.unshift(event);
  events.length = Math.min(events.length, MAX_EVENTS);
}

/** @param {View} view */
export function activity({ root, signal, onEvent }) {
  const alerts = el('ul', { class: 'plain' });
  const list = el('ul', { class: 'plain' });
  root.append(
    el('h1', {}, 'Activity'),
    el('section', { class: 'card' }, el('h2', {}, 'Alerts'), alerts),
    el('section', { class: 'card' }, el('h2', {}, 'Events'), list));

  const renew = renewing(signal, 500, async () => {
    fill(list, events.length ? events.map((event) => el('li', {}, time(event.at), ' ', ...describe(event))) : el('li', { class: 'soft' }, 'Nothing has happened since this page was opened.'));
  });
  const renewAlerts = renewing(signal, 2000, async () => {
    /** @type {import('./types.js').Alert[] | null} */
    const found = await get('/health/alerts', signal);
    const shown = (found ?? []).slice(0, MAX_EVENTS);
    fill(alerts, shown.length
      ? shown.map((alert) => el('li', {}, time(alert.triggered_at), ` ${nameOf(alert)} does not send “${alert.name}” any more`))
      : el('li', { class: 'soft' }, 'There are none.'));
  });
  renew();
  renewAlerts();
  onEvent((event) => {
    renew();
    if (event.type === 'alert') renewAlerts();
  });
}

/** @param {{ peer: string, value: string }} alert */
function nameOf({ peer, value }) {
  try {
    return parse(value).peer_name || short(peer);
  } catch {
    return short(peer);
  }
}

/** Formats an event as a sentence. @param {ClusterEvent} event @returns {import('./dom.js').Child[]} */
function describe(event) {
  const pin = event.cid ? [event.name && named(event.name), ' ', cidLink(event.cid)] : [];
  const peer = event.peername || short(event.peer ?? '');
  switch (event.type) {
    case 'pinned': return [...pin, ' is in the pinset'];
    case 'unpinned': return [...pin, ' has left the pinset'];
    case 'reallocated': return [...pin, ' is for other peers now'];
    case 'state': return [...pin, ` on ${peer} `, badge(event.status ?? '')];
    case 'error': return [...pin, ` on ${peer} `, badge(event.status ?? ''), ` ${event.error ?? ''}`];
    case 'peer_up': return [`${peer} is there`];
    case 'peer_down': return [`${peer} is gone`];
    case 'alert': return [`${peer} does not send “${event.metric ?? ''}” any more`];
    case 'write': return [`The token “${event.token ?? ''}” sent ${event.name ?? ''}`];
    case 'started': return [`${peer} has started`];
    case 'missed': return ['Some events were missed'];
    default: return [event.type];
  }
}
