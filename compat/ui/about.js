// @ts-check
// The peer's `/about` response, fetched once when the web UI loads.

/** @typedef {import('./types.js').About} About */

/** @type {About} */
let known = { peername: '', read_only: false, gateways: [] };

/** @param {About} about */
export function setAbout(about) {
  known = { ...about, gateways: Array.isArray(about.gateways) ? about.gateways.map(String) : [] };
}

/** Returns whether the peer rejects changes to the pinset. */
export function isReadOnly() {
  return known.read_only;
}

/** @param {string} host */
function isLoopback(host) {
  return host === 'localhost' || host === '[::1]' || host === '::1' || host.startsWith('127.');
}

/**
 * Returns the URL of a CID or a path below it on the embedded node's gateway, or null if this browser cannot reach a gateway.
 * @param {string} path
 * @returns {string | null}
 */
export function fileAddress(path) {
  for (const gateway of known.gateways) {
    const [, kind = '', host = '', , port] = gateway.split('/');
    if (!port) continue;
    const isEverywhere = host === '0.0.0.0' || host === '::';
    if (isLoopback(host) && !isLoopback(location.hostname)) continue;
    const name = isEverywhere ? location.hostname : kind === 'ip6' ? `[${host}]` : host;
    return `http://${name}:${port}/ipfs/${path}`;
  }
  return null;
}
