// @ts-check
// Leads short addresses to the pages that show them.

/**
 * The patterns of such addresses, with their replacements.
 * @type {[RegExp, string][]}
 */
const SHORT = [
  [/^#\/pin\/([^?]+).*/, '#/files/$1?details'],
  [/^#\/machines\b.*/, '#/overview'],
];

/** @param {string} hash */
export function currentAddress(hash) {
  const address = hash.replace(/^#?\/?/, '#/');
  const short = SHORT.find(([pattern]) => pattern.test(address));
  return short ? address.replace(...short) : address;
}
