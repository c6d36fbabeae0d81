// @ts-check
// Signing in: the dialog that asks for credentials, and the single-use links for new devices.

import { isLoopback } from './about.js';
import { address, Refused, redeemSignIn, request } from './api.js';
import { action, details, el, field, fill, showSecret, svg } from './dom.js';
import { HOW_TO_OPEN, secretField } from './share.js';

/** The width of the light border that a QR code needs, in modules. */
const QUIET_ZONE = 4;

const USED_LINK = 'This link has been used or has expired. Ask for a new one.';

/**
 * Asks for credentials until the user gives some.
 * @param {string} reason
 * @param {boolean} wantsToken Whether the peer has no passwords.
 * @returns {Promise<import('./api.js').Credentials>}
 */
export function askForCredentials(reason, wantsToken) {
  const dialog = /** @type {HTMLDialogElement} */ (document.getElementById('login'));
  const form = /** @type {HTMLFormElement} */ (dialog.querySelector('form'));
  /** @param {string} selector */
  const part = (selector) => /** @type {HTMLElement} */ (form.querySelector(selector));

  const usual = wantsToken
    ? 'Enter your token. Or ask an administrator for a sign-in link.'
    : 'Enter your user name and password. A token needs no user name.';
  fill(part('#login-reason'), reason || usual);
  fill(part('#login-secret'), wantsToken ? 'Token' : 'Password');
  part('label:has([name=user])').hidden = wantsToken;
  form.reset();
  dialog.showModal();

  return new Promise((resolve) => {
    const onClose = () => {
      const data = new FormData(form);
      const password = String(data.get('password') ?? '');
      // Escape does not close the dialog, because nothing can be shown without credentials.
      if (!password) return dialog.showModal();

      dialog.removeEventListener('close', onClose);
      form.reset();
      document.getElementById('sign-out')?.toggleAttribute('hidden', false);
      resolve({ user: String(data.get('user') ?? ''), password, stays: data.has('stay') });
    };
    dialog.addEventListener('close', onClose);
  });
}

/**
 * Shows the page that a sign-in link opens. Only its button uses the link up, because chat programs
 * open links to preview them.
 * @param {HTMLElement} root
 * @param {string} secret
 */
export function signInPage(root, secret) {
  const stay = el('input', { type: 'checkbox', name: 'stay', checked: true });
  const failure = el('p', { class: 'reason', role: 'alert' });
  const signIn = async () => {
    try {
      await redeemSignIn(secret, stay.checked);
    } catch (error) {
      if (!(error instanceof Refused && error.code === 404)) throw error;
      failure.textContent = USED_LINK;
      return;
    }
    history.replaceState(null, '', '#/files');
    location.reload();
  };

  const card = el(
    'div',
    { class: 'card sign-in' },
    el('h1', {}, 'Sign in on this device'),
    el('p', {}, el('label', { class: 'check' }, stay, 'Stay signed in')),
    el('p', { class: 'actions' }, action('Sign in', null, signIn, 'primary')),
    failure,
  );
  fill(root, card);
}

/**
 * Creates a link that signs in one device, and shows it with its QR code.
 * @param {string} name The name of the token whose access it gives.
 * @param {string} [token] The token's secret, if it has just been created.
 * @param {string} [tokenWarning]
 */
export async function showSignInLink(name, token, tokenWarning = '') {
  const query = new URLSearchParams({ 'reached-at': address('/') });
  const response = await request('POST', `/tokens/${encodeURIComponent(name)}/sign-in?${query}`);
  /** @type {{ link: string, qr_code: string[], warning?: string }} */
  const { link, qr_code: rows, warning } = await response.json();

  /** @type {HTMLElement[]} */
  const fields = [field('Link', secretField('link', link)), el('div', {}, qrCode(rows))];
  if (token) {
    const shown = field('Token, which is not shown again', secretField('token', token));
    const remark = tokenWarning && el('p', { class: 'soft' }, `Note that ${tokenWarning}.`);
    fields.push(details('For the command line', shown, remark));
  }

  const isOnlyHere = isLoopback(new URL(link).hostname);
  const sentences = [
    'It signs in one device, within 24 hours.',
    warning && `Note that ${warning}.`,
    isOnlyHere ? HOW_TO_OPEN : 'Send it, or scan the code.',
  ];
  const text = sentences.filter(Boolean).join(' ');
  await showSecret(`Sign-in link for “${name}”`, text, fields, { kind: 'link', value: link });
}

/** @param {string[]} rows Each dark module is a `1`. */
function qrCode(rows) {
  const squares = rows.flatMap((row, y) =>
    [...row].map((module, x) => (module === '1' ? `M${x} ${y}h1v1h-1z` : '')),
  );

  const side = rows.length + 2 * QUIET_ZONE;
  const viewBox = `${-QUIET_ZONE} ${-QUIET_ZONE} ${side} ${side}`;
  const code = svg('svg', {
    class: 'qr',
    viewBox,
    role: 'img',
    'aria-label': 'QR code of the link',
  });
  code.append(svg('path', { d: squares.join('') }));
  return code;
}
