// @ts-check
// The Tokens view: listing, creating and revoking scoped tokens, and setting quotas.

import { hasScope } from './about.js';
import { Refused, get, request } from './api.js';
import { action, copy, el, field, fill, formDialog, named, note, renewing, sure, table, time } from './dom.js';
import { apiDuration, size } from './values.js';

/** @typedef {import('./types.js').Token} Token */

/** What a token of each scope allows, and whom it suits. @type {Record<string, string>} */
const SCOPES = {
  read: 'Lists and downloads all files, and changes nothing. For monitoring.',
  add: 'Also uploads and pins, but cannot remove. For a backup job.',
  write: 'Also edits, removes and publishes. For a person who manages the files.',
  admin: 'Does everything, including managing peers and tokens. For you.',
  own: 'Uploads, and sees and removes only its own files. For a friend.',
  publish: 'Publishes only the sites that you name. For a CI job.',
};

/** @param {Token} token */
function scopeOf({ scope, publish, own, share, ended, quota_bytes: quota }) {
  if (ended) return 'link (ended)';
  if (share) return el('a', { href: `#/browse/${share}` }, 'link');
  if (publish?.length) return `publish: ${publish.join(', ')}`;
  if (quota !== undefined) return `own, up to ${size(quota)}`;
  return own ? 'own' : scope;
}

/** Asks for a guest's new quota, and sets it. @param {Token} token */
function editQuota({ name, quota_bytes: quota }) {
  const input = el('input', { name: 'quota', placeholder: '5GB', autocomplete: 'off' });
  const present = quota === undefined ? 'has no quota' : `may store ${size(quota)}`;
  const text = `“${name}” ${present}. A lower quota removes nothing. Leave the field empty for no limit.`;
  return formDialog('Set the quota', text, 'Save', [field('Quota', input)], async () => {
    const query = new URLSearchParams({ quota: input.value.trim() || 'none' });
    const response = await request('PUT', `/tokens/${encodeURIComponent(name)}/quota?${query}`);
    const { used_bytes: used, warning } = await response.json();
    note(`The quota was saved. “${name}” uses ${size(used)}. ${warning ?? ''}`);
  });
}

/** @param {import('./types.js').View} view */
export function tokens({ root, signal }) {
  const secret = el('div', { role: 'status' });
  const list = table('Tokens', ['Name', 'Scope', 'Created', 'Expires', 'Action'], (/** @type {Token} */ token) => token.id, (token) => [
    named(token.name), scopeOf(token), [time(token.created_at), token.created_by && token.created_by !== 'anonymous' && ` by ${token.created_by}`],
    token.revoked_at ? '–' : token.expires_at ? time(token.expires_at) : 'never',
    token.revoked_at ? 'revoked' : el('div', { class: 'actions' },
      Boolean(token.own) && action('Quota', renew, () => editQuota(token)), action('Revoke', renew, () => revoke(token), 'danger')),
  ]);
  const renew = renewing(signal, 200, async () => {
    try {
      list.draw(await get('/tokens', signal), 'There are no tokens.');
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      list.draw([], error.message);
    }
  });
  const create = action('Create token', renew, async () => {
    const name = el('input', { name: 'name', required: true, maxlength: 64, autocomplete: 'off' });
    const scope = el('select', { name: 'scope', 'aria-describedby': 'scopes' }, Object.keys(SCOPES).map((one) => el('option', {}, one)));
    const meanings = el('div', { id: 'scopes', class: 'soft' },
      Object.entries(SCOPES).map(([one, meaning]) => el('div', {}, el('strong', {}, one), `: ${meaning}`)));
    const lifetime = el('input', { name: 'lifetime', placeholder: '12h or 30d', autocomplete: 'off' });
    const published = el('input', { name: 'publish', placeholder: 'docs, blog', autocomplete: 'off' });
    const publishedField = field('Names that it may publish', published);
    const quota = el('input', { name: 'quota', placeholder: '5GB', autocomplete: 'off' });
    const quotaField = field('Quota (optional)', quota);
    const showScope = () => {
      quotaField.hidden = scope.value !== 'own';
      published.required = scope.value === 'publish';
      publishedField.hidden = !published.required;
    };
    scope.addEventListener('change', showScope);
    showScope();
    const fields = [field('Name', name), field('Scope', scope), meanings, publishedField, quotaField, field('Lifetime (optional)', lifetime)];
    return formDialog('Create a token', '', 'Create', fields, async () => {
      const query = new URLSearchParams({ name: name.value.trim() });
      if (scope.value === 'publish') query.set('publish', published.value.trim().split(/[\s,]+/).join(','));
      else query.set('scope', scope.value);
      if (scope.value === 'own' && quota.value.trim()) query.set('quota', quota.value.trim());
      if (lifetime.value.trim()) query.set('expire-in', apiDuration(lifetime.value));
      const { token, warning } = await (await request('POST', `/tokens?${query}`)).json();
      fill(secret, el('div', { class: 'card' }, el('p', {}, 'This token is not shown again.'),
        el('p', { class: 'actions' }, el('code', {}, token), el('button', { onclick: () => copy(token, 'The token is in the clipboard.') }, 'Copy')),
        warning && el('p', { class: 'soft' }, warning)));
    });
  }, 'primary');
  root.append(el('h1', { class: 'hidden' }, 'Tokens'), el('p', { class: 'actions' }, hasScope('admin') && create), secret, list.node);
  renew();

  /** @param {Token} token */
  async function revoke({ id, name }) {
    if (!(await sure('Revoke this token?', `Everyone who uses “${name}” loses access. This cannot be undone.`, 'Revoke'))) return;
    const { warning } = await (await request('DELETE', `/tokens/${encodeURIComponent(id)}`)).json();
    fill(secret);
    return `The token was revoked. ${warning ?? ''}`;
  }
}
