// @ts-check
// The peer's `/about` response, fetched once when the web UI loads.

/** @typedef {import('./types.js').About} About */

/** @type {About} */
let known = { peername: '', read_only: false, gateways: [] };

/** @param {About} about */
export function setAbout(about) {
  known = { ...about, gateways: Array.isArray(about.gateways) ? about.gateways.map(String) : [] };
}

let mayOnlyPublish = false;

/** Records that the user's token may only publish some names. It cannot read `/about`. */
export function setPublisher() {
  mayOnlyPublish = true;
}

export function isPublisher() {
  return mayOnlyPublish;
}

/** Returns whether the peer knows an address at which other machines can open its links. */
export function hasLinkAddress() {
  return known.has_link_address ?? false;
}

/** The scopes of tokens, from the narrowest to the widest. */
const SCOPES = ['read', 'add', 'write', 'admin'];

/** Returns whether the peer rejects changes to the pinset. */
export function isReadOnly() {
  return known.read_only;
}

/** Returns whether the user's token, if there is one, has a scope. @param {'add' | 'write' | 'admin'} scope */
export function hasScope(scope) {
  if (mayOnlyPublish) return false;
  if (known.own) return scope === 'add';
  return SCOPES.indexOf(known.scope ?? 'admin') >= SCOPES.indexOf(scope);
}

/** Returns whether the peer accepts the user's changes that need a scope. @param {'add' | 'write' | 'admin'} scope */
export function may(scope) {
  return !isReadOnly() && hasScope(scope);
}

/** Returns whether the user's token has the scope `own`. */
export function isGuest() {
  return known.own ?? false;
}

/** Returns whether the user may unpin. A token with the scope `own` sees only pins that it may remove. */
export function mayUnpin() {
  return may(known.own ? 'add' : 'write');
}

/** Returns the hosts under which the peer serves published names. */
export function siteHosts() {
  return Object.entries(known.sites ?? {}).map(([host, name]) => {
    // A name below localhost has no certificate, so it is opened on the gateway's own port.
    const href = host.endsWith('.localhost') ? `http://${host}:${known.gateways[0]?.split('/')[4] ?? 80}/` : `https://${host}/`;
    return { host, name, href };
  });
}

/** Returns the URL of a published name's own host, if it has one. @param {import('./types.js').PublishedName} published */
export function siteAddress(published) {
  return siteHosts().find(({ name }) => name === published.name)?.href ?? null;
}

/**
 * Returns the link with which content is shared: on the gateway, or else in this web UI. It never has a path, because
 * the CID at the start of a path would give the recipient the whole directory.
 * @param {string} cid The content's own CID.
 * @param {string} filename The name from which the gateway takes a file's media type, or empty for none.
 * @returns {{ href: string, isGateway: boolean }}
 */
export function shareLink(cid, filename) {
  // Mail and chat programs end a link at some of the characters that `encodeURIComponent` keeps.
  const encoded = encodeURIComponent(filename).replace(/[!'()*]/g, (one) => `%${one.charCodeAt(0).toString(16).toUpperCase()}`);
  const query = filename ? `?filename=${encoded}` : '';

  const gateway = fileAddress(cid);
  if (gateway) return { href: gateway + query, isGateway: true };
  return { href: `${location.origin}${location.pathname}#/files/${cid}${query}`, isGateway: false };
}

/** @param {string} host */
export function isLoopback(host) {
  return host === 'localhost' || host === '[::1]' || host === '::1' || host.startsWith('127.');
}

/**
 * Returns the URL of a CID on the embedded node's gateway, under its public host name if it has one.
 * Returns null if this browser cannot reach a gateway.
 * @param {string} cid
 * @returns {string | null}
 */
function fileAddress(cid) {
  const [publicHost] = known.public_gateways ?? [];
  if (publicHost) return `https://${publicHost}/ipfs/${cid}`;
  for (const gateway of known.gateways) {
    const [, kind = '', host = '', , port] = gateway.split('/');
    if (!port) continue;
    const isEverywhere = host === '0.0.0.0' || host === '::';
    if (isLoopback(host) && !isLoopback(location.hostname)) continue;
    const name = isEverywhere ? location.hostname : kind === 'ip6' ? `[${host}]` : host;
    return `http://${name}:${port}/ipfs/${cid}`;
  }
  return null;
}
