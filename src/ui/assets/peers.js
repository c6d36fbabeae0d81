// @ts-check
// The Peers view: the cluster's members and their connections.

import { may } from './about.js';
import { Unreachable, get, isAbort, lines } from './api.js';
import { details, detailsOnDemand, el, fill, label, named, number, peerLink, poll, short, svg, table, time } from './dom.js';
import { size } from './values.js';

/** @typedef {import('./types.js').Id} Id */
/** @typedef {import('./types.js').Metric} Metric */
/** @typedef {import('./types.js').Activity} Activity */
/** @typedef {import('./types.js').View} View */

/**
 * @typedef {object} Row
 * @property {string} id
 * @property {string} name
 * @property {string} state
 * @property {string} error
 * @property {string | null} since
 * @property {number | null} room
 * @property {number | null} queue Number of pending operations, or null if the peer does not report it.
 * @property {number | null} errors
 * @property {{ id: string, name: string }[]} links
 */

/** Maximum number of peers for which the connection graph is drawn. */
const MAX_DRAWN = 24;

/** The view's initial data. Each field is filled in when its request completes. */
const nothing = {
  /** @type {Id[]} */ ids: [],
  /** @type {Metric[] | null} */ spaces: null,
  /** @type {import('./types.js').Graph | null} */ graph: null,
  /** @type {import('./types.js').MissingPeer[]} */ missing: [],
  /** @type {Map<string, Activity>} */ activities: new Map(),
};

/** @param {View} view */
export function peers(view) {
  const { root, signal } = view;
  const list = table('Peers', ['Name', 'State', 'Free space', 'Work'],
    (/** @type {Row} */ row) => row.id, cells);
  const drawing = el('div');
  const joining = howToJoin();
  // For the graph, each member asks each member for a list of all members. That is 25 MB with 50 peers.
  const graph = detailsOnDemand('Connections', drawing, async () => {
    known.graph = await get('/health/graph', signal);
    draw();
  });
  root.append(el('h1', { class: 'hidden' }, 'Peers'), list.node, joining, graph);
  list.node.classList.add('compact');
  const known = { ...nothing };

  function draw() {
    if (signal.aborted) return;
    const rows = toRows(known);
    list.draw(rows, 'Asking the peers');
    if (known.graph) fill(drawing, picture(rows), el('ul', { class: 'plain' }, rows.map(connections)));
    joining.hidden = !may('admin');
  }

  // The requests are independent, so an unresponsive peer delays only the figures that depend on it.
  poll(view, 15000, async () => {
    /** @template {keyof typeof known} K @param {K} key @param {Promise<typeof known[K]>} answer */
    const take = async (key, answer) => {
      known[key] = await answer;
      draw();
    };
    /** @param {keyof typeof known} key @param {string} path A route that other versions may lack. */
    const optional = (key, path) => take(key, get(path, signal).catch((error) => {
      if (isAbort(error) || error instanceof Unreachable) throw error;
      return nothing[key];
    }));
    const isFirst = !known.ids.length;
    const answers = await Promise.allSettled([
      take('ids', members(signal, (ids) => {
        if (isFirst) {
          known.ids = ids;
          draw();
        }
      })),
      take('activities', activities(signal)),
      optional('spaces', '/monitor/metrics/freespace'),
      optional('missing', '/peers/missing'),
    ]);
    const failed = answers.find((answer) => answer.status === 'rejected');
    if (failed?.status === 'rejected') throw failed.reason;
  });
  draw();
}

/** Explains how to add a machine. The page cannot show an invitation, because no API serves the cluster secret. */
function howToJoin() {
  return el('p', {}, 'To add a machine, run ', el('code', {}, 'ipfs-cluster-service invite'), ' on one of these, and its output on the new one.');
}

/** @param {Row} row */
function cells(row) {
  const work = [
    Boolean(row.queue) && `${number(row.queue ?? 0)} waiting `,
    Boolean(row.errors) && el('a', { href: '#/errors' }, `${number(row.errors ?? 0)} failed`),
  ];
  return [
    peerLink(row.id, row.name),
    [
      label(row.state === 'online' ? 'good' : 'bad', row.state),
      row.since && el('span', { class: 'soft' }, 'last seen ', time(row.since)),
      row.error && details('Details', row.error),
    ],
    row.room === null || row.state === 'offline' ? '' : size(row.room),
    work.some(Boolean) ? work : row.queue === null ? '' : 'idle',
  ];
}

/** @param {Row} row */
function connections({ id, name, links }) {
  return el('li', {}, named(name || short(id)), ': ', links.map((other) => other.name).join(', ') || 'none');
}

/** @param {typeof nothing} known @returns {Row[]} */
function toRows({ ids, spaces, graph, missing, activities }) {
  const names = new Map(ids.map((id) => [id.id, id.peername]));
  for (const peer of missing ?? []) names.set(peer.id, peer.peername);
  const offline = new Map((missing ?? []).map((peer) => [peer.id, peer]));
  const links = graph?.cluster_links ?? {};
  /** @param {string} peer @param {string} name @returns {Row} */
  const row = (peer, name) => {
    const metric = spaces?.find((metric) => metric.peer === peer && metric.valid);
    const activity = activities.get(peer);
    const waiting = activity && !activity.error ? activity.waiting : null;
    return {
      id: peer,
      name,
      state: 'online',
      error: '',
      since: null,
      room: metric ? Number(metric.value) : null,
      queue: waiting && waiting.new + waiting.retries + waiting.unpins + (activity?.fetching.length ?? 0),
      errors: waiting && waiting.failed,
      links: (links[peer] ?? []).map((other) => ({ id: other, name: names.get(other) || short(other) })).sort((a, b) => a.name.localeCompare(b.name)),
    };
  };
  const rows = ids.map((id) => {
    const isOffline = offline.has(id.id);
    const state = isOffline || id.error ? 'offline' : id.ipfs?.error ? 'IPFS daemon offline' : 'online';
    return { ...row(id.id, id.peername || names.get(id.id) || ''), state, error: id.error || id.ipfs?.error || '', since: offline.get(id.id)?.missing_since ?? null };
  });
  for (const peer of missing ?? []) {
    if (ids.some((id) => id.id === peer.id)) continue;
    rows.push({ ...row(peer.id, peer.peername), state: 'offline', since: peer.missing_since });
  }
  return rows.sort((a, b) => a.name.localeCompare(b.name) || a.id.localeCompare(b.id));
}

/** @param {AbortSignal} signal @param {(ids: Id[]) => void} onSome */
async function members(signal, onSome) {
  /** @type {Id[]} */
  const ids = [];
  /** @type {AsyncGenerator<Id, void, void>} */
  const found = lines('/peers', signal);
  for await (const id of found) {
    if (!id.id) continue;
    ids.push(id);
    onSome([...ids]);
  }
  return ids;
}

/** @param {AbortSignal} signal */
async function activities(signal) {
  /** @type {Map<string, Activity>} */
  const found = new Map();
  /** @type {AsyncGenerator<Activity, void, void>} */
  const answers = lines('/health/activity', signal);
  for await (const activity of answers) found.set(activity.peer, activity);
  return found;
}

/** Draws the connections between peers as an SVG graph. @param {Row[]} rows */
function picture(rows) {
  if (rows.length < 2 || rows.length > MAX_DRAWN) return null;
  const places = new Map(rows.map((row, n) => {
    const angle = (n / rows.length) * 2 * Math.PI - Math.PI / 2;
    return [row.id, { x: 150 + 95 * Math.cos(angle), y: 120 + 80 * Math.sin(angle) }];
  }));
  const drawing = svg('svg', { viewBox: '0 0 300 240', class: 'graph', 'aria-hidden': 'true' });
  for (const row of rows) {
    const from = places.get(row.id);
    for (const { id } of row.links) {
      const to = places.get(id);
      if (from && to) drawing.append(svg('line', { x1: from.x, y1: from.y, x2: to.x, y2: to.y }));
    }
  }
  for (const row of rows) {
    const name = row.name || short(row.id);
    const at = places.get(row.id);
    if (!at) continue;
    const caption = svg('text', { x: at.x, y: at.y > 120 ? at.y + 24 : at.y - 15 });
    caption.textContent = name.length > 18 ? `${name.slice(0, 17)}…` : name;
    drawing.append(svg('circle', { cx: at.x, cy: at.y, r: 9, class: row.state === 'online' ? '' : 'off' }), caption);
  }
  return drawing;
}
