// @ts-check
// Leads short addresses, and the bookmarks of earlier releases, to the pages that show them.

/**
 * The patterns of such addresses, with their replacements.
 * @type {[RegExp, string][]}
 */
const MOVED = [
  [/^#\/(?:pin|name)\/([^?]+).*/, '#/files/$1?details'],
  [/^#\/browse\/([^?]+)\??/, '#/files/$1?details&'],
  [/^#\/files\?(?=(.*&)?(state|peer|order)=)/, '#/pins?'],
  [/^#\/names\b.*/, '#/files'],
  [/^#\/removed\b.*/, '#/trash'],
  [/^#\/tokens\b.*/, '#/people'],
  [/^#\/machines\b.*/, '#/overview'],
];

/** @param {string} hash */
export function currentAddress(hash) {
  const address = hash.replace(/^#?\/?/, '#/');
  const moved = MOVED.find(([pattern]) => pattern.test(address));
  return moved ? address.replace(...moved).replace(/&$/, '') : address;
}
