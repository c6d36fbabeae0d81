// @ts-check
// The dialogs that create an expiring link to one file or folder.

import { address, request } from './api.js';
import { copy, el, field, formDialog, sure } from './dom.js';
import { apiDuration } from './values.js';

/**
 * Asks for a lifetime, creates a link and shows it.
 * @param {string} path A pinned CID, and optionally percent-encoded names below it.
 * @param {string} name The name under which the page shows the content.
 */
export async function share(path, name) {
  const lifetime = el('input', { name: 'lifetime', value: '7d', required: true, autocomplete: 'off' });
  let created = { link: '', warning: '' };
  await formDialog('Share a link', 'Whoever has the link can open this, and nothing else.', 'Create link', [field('Lifetime', lifetime)], async () => {
    const query = new URLSearchParams({ share: path, 'expire-in': apiDuration(lifetime.value), 'reached-at': address('/') });
    if (!path.includes('/')) query.set('filename', name);
    created = await (await request('POST', `/tokens?${query}`)).json();
  });
  if (created.link) await showLink(created);
}

/** @param {{ link: string, warning?: string }} created */
async function showLink({ link, warning }) {
  const shown = el('input', { name: 'link', value: link, readonly: true, onfocus: () => shown.select() });
  const text = `It is not shown again. You can revoke it under Tokens.${warning ? ` Note that ${warning}.` : ''}`;
  if (await sure('Your link', text, 'Copy', [field('Link', shown)])) await copy(link, 'The link is in the clipboard.');
}
