// @ts-check
// The People page: who has access, what each guest stores, and access for new people and programs.

import { hasScope, may } from './about.js';
import { get, request } from './api.js';
import {
  action,
  counted,
  el,
  field,
  fill,
  formDialog,
  named,
  poll,
  showSecret,
  sure,
  table,
  time,
} from './dom.js';
import { isActive, secretField } from './share.js';
import { showSignInLink } from './sign-in.js';
import { apiDuration, size } from './values.js';

/** @typedef {import('./types.js').Token} Token */
/** @typedef {import('./types.js').GuestUsage} GuestUsage */

/**
 * The tokens with one name. A guest whose access has ended has none, but may still have files.
 * @typedef {{ name: string, tokens: Token[], space: GuestUsage | undefined }} Person
 */

/** What each scope is for. A person signs in to this page, and a program gets the token itself. */
const PURPOSES = [
  {
    scope: 'own',
    title: 'Friend',
    isPerson: true,
    text: 'Uploads, and sees only their own files.',
  },
  { scope: 'write', title: 'Colleague', isPerson: true, text: 'Sees and changes all files.' },
  { scope: 'admin', title: 'Administrator', isPerson: true, text: 'Does everything that you do.' },
  { scope: 'add', title: 'Backup job', isPerson: false, text: 'Uploads, but cannot remove.' },
  {
    scope: 'publish',
    title: 'CI job',
    isPerson: false,
    text: 'Publishes the sites that you name.',
  },
  { scope: 'read', title: 'Monitoring', isPerson: false, text: 'Reads all, and changes nothing.' },
];

/** @param {import('./types.js').View} view */
export function people(view) {
  const { root, signal } = view;
  if (!hasScope('admin')) {
    fill(root, el('h1', {}, 'People'), el('p', {}, 'Only an administrator sees who has access.'));
    return;
  }

  const heads = ['Name', 'Access', 'Space', ...(may('admin') ? ['Actions'] : [])];
  /** @param {Person} person */
  const keyOf = (person) => person.name;
  const list = table('People', heads, keyOf, (one) => cells(one, renew.now).slice(0, heads.length));
  list.node.classList.add('compact', 'people');
  const add = may('admin') && action('Give access', () => renew.now(), giveAccess, 'primary');
  fill(root, el('div', { class: 'title' }, el('h1', {}, 'People'), add), list.node);

  const read = async () => {
    const [tokens, space] = await Promise.all([get('/tokens', signal), get('/space', signal)]);
    list.draw(group(tokens, space.guests), 'Nobody else has access.');
  };
  const renew = poll(view, 15000, read, /^(pinned|unpinned|write)$/);
}

/**
 * @param {Token[]} tokens
 * @param {GuestUsage[]} guests
 * @returns {Person[]}
 */
function group(tokens, guests) {
  const active = tokens.filter((token) => !token.share && isActive(token));
  const names = new Set(
    [...active, ...guests.filter((one) => one.used_bytes)].map((one) => one.name),
  );
  return [...names].sort(new Intl.Collator().compare).map((name) => ({
    name,
    tokens: active.filter((token) => token.name === name),
    space: guests.find((guest) => guest.name === name),
  }));
}

/** @param {Token} token */
function purposeOf({ own, publish, scope }) {
  let wanted = own ? 'own' : scope;
  if (publish?.length) wanted = 'publish';
  return PURPOSES.find((purpose) => purpose.scope === wanted);
}

/**
 * Renders what a guest stores, against her quota.
 * @param {GuestUsage | undefined} guest
 */
export function usage(guest) {
  if (!guest) return null;

  const { used_bytes: used, quota_bytes: quota } = guest;
  if (quota === null) return el('span', {}, `${size(used)} used, no limit`);

  const value = quota ? Math.min(used / quota, 1) : 1;
  const meter = el('meter', {
    value,
    low: 0.8,
    high: 0.95,
    optimum: 0,
    'aria-label': 'Used space',
  });
  return el('span', {}, meter, ` ${size(used)} of ${size(quota)} used`);
}

/**
 * @param {Person} person
 * @param {() => void} renew
 */
function cells(person, renew) {
  const { name, tokens, space } = person;
  const [token] = tokens;
  const purpose = token && purposeOf(token);
  const hasFiles = space || purpose?.scope === 'add';
  const remarks = [
    token?.publish?.length ? [`publishes ${token.publish.join(', ')}`] : [],
    tokens.length > 1 ? [`signed in on ${counted(tokens.length - 1, 'device', 'devices')}`] : [],
    token?.expires_at ? ['ends ', time(token.expires_at)] : [],
  ].filter((remark) => remark.length);

  const maySignIn = token && purpose?.scope !== 'publish';
  const buttons = [
    maySignIn && action('Sign-in link', renew, () => showSignInLink(name)),
    token?.own && action('Set quota', renew, () => editQuota(name, space?.quota_bytes ?? null)),
    token && action('End access', renew, () => endAccess(name), 'danger'),
  ].filter((button) => button instanceof HTMLElement);
  for (const button of buttons) button.ariaLabel = `${button.textContent} for ${name}`;

  return [
    hasFiles ? el('a', { href: `#/files?owner=${name}` }, named(name)) : named(name),
    [purpose?.title ?? 'Ended', ...remarks.map((remark) => el('div', { class: 'soft' }, remark))],
    usage(space) ?? '',
    el('div', { class: 'actions', 'data-quota': space?.quota_bytes }, buttons),
  ];
}

/** Asks for a purpose, creates a token for it, and shows how to use that. */
async function giveAccess() {
  const { fields, chosen, toQuery } = accessForm();
  let created = { name: '', token: '', warning: '' };
  await formDialog('Give access', '', 'Give access', fields, async () => {
    created = await (await request('POST', `/tokens?${toQuery()}`)).json();
  });
  if (!created.token) return;

  const { name, token, warning = '' } = created;
  if (chosen()?.isPerson) return showSignInLink(name, token, warning);

  const remark = warning && `Note that ${warning}.`;
  const text = `Give it to the program, as CLUSTER_TOKEN for ctl. It is not shown again. ${remark}`;
  const shown = field('Token', secretField('token', token));
  await showSecret(`The token of “${name}”`, text, [shown], { kind: 'token', value: token });
}

function accessForm() {
  /** @param {string} name @param {string} placeholder */
  const input = (name, placeholder) => el('input', { name, placeholder, autocomplete: 'off' });
  const name = input('name', '');
  const quota = input('quota', '5GB');
  const sites = input('publish', 'docs, blog');
  const lifetime = input('lifetime', '12h or 30d');
  const quotaField = field('Quota (optional)', quota);
  const sitesField = field('Names that it may publish', sites);
  name.required = true;

  const hint = el('p', { class: 'soft', role: 'status' });
  name.addEventListener('input', () => {
    const plain = plainName(name.value);
    hint.textContent = plain && plain !== name.value.trim() ? `It will be “${plain}”.` : '';
  });

  const choices = PURPOSES.map(({ scope, title, text }, n) => {
    const radio = el('input', { type: 'radio', name: 'purpose', value: scope, checked: n === 0 });
    return el(
      'label',
      { class: 'check' },
      radio,
      el('span', {}, el('strong', {}, title), ` ${text}`),
    );
  });
  const purposes = el('fieldset', {}, el('legend', { class: 'hidden' }, 'Purpose'), choices);
  const chosen = () => PURPOSES.find((_, n) => choices[n]?.querySelector('input')?.checked);

  const showFields = () => {
    quotaField.hidden = chosen()?.scope !== 'own';
    sites.required = chosen()?.scope === 'publish';
    sitesField.hidden = !sites.required;
  };
  purposes.addEventListener('change', showFields);
  showFields();

  const toQuery = () => {
    const query = new URLSearchParams({ name: plainName(name.value) || name.value });
    if (sites.required)
      query.set(
        'publish',
        sites.value
          .trim()
          .split(/[\s,]+/)
          .join(','),
      );
    else query.set('scope', chosen()?.scope ?? '');

    if (!quotaField.hidden && quota.value.trim()) query.set('quota', quota.value.trim());
    if (lifetime.value.trim()) query.set('expire-in', apiDuration(lifetime.value));
    return query;
  };

  const ends = field('Ends after (optional)', lifetime);
  return {
    fields: [field('Name', name), hint, purposes, quotaField, sitesField, ends],
    chosen,
    toQuery,
  };
}

/**
 * @param {string} name
 * @param {number | null} quota
 */
function editQuota(name, quota) {
  const input = el('input', { name: 'quota', placeholder: '5GB', autocomplete: 'off' });
  const present = quota === null ? 'has no quota' : `may store ${size(quota)}`;
  const text = `“${name}” ${present}. A lower quota removes nothing. An empty field means no limit.`;
  return formDialog('Set the quota', text, 'Save', [field('Quota', input)], async () => {
    const query = new URLSearchParams({ quota: input.value.trim() || 'none' });
    const response = await request('PUT', `/tokens/${encodeURIComponent(name)}/quota?${query}`);
    const { warning } = await response.json();
    return `The quota was saved. ${warning ?? ''}`;
  });
}

/** @param {string} name */
async function endAccess(name) {
  const text = 'Its token stops working on every device. The files stay. This cannot be undone.';
  if (!(await sure(`End the access of “${name}”?`, text, 'End access'))) return;

  const { warning } = await (await request('DELETE', `/tokens/${encodeURIComponent(name)}`)).json();
  return `The access of “${name}” has ended. ${warning ?? ''}`;
}

/**
 * Reduces a name to the characters and the length that the name of a token may have.
 * @param {string} name
 */
function plainName(name) {
  const unaccented = name.replaceAll('ß', 'ss').normalize('NFD').replace(/\p{M}/gu, '');
  const dashed = unaccented.replace(/[^\w.-]+/g, '-');
  return dashed.replace(/^[._-]+|-+$/g, '').slice(0, 64);
}
