// @ts-check
// Converts between the two forms of a path. URLs have its bytes percent-encoded. JSON has it as
// text, in which each byte that is not UTF-8 is the character U+10FF00 plus that byte.

import { visibleText } from './api.js';

const FIRST_ESCAPE = 0x10ff00;

const ESCAPE = /[\u{10ff80}-\u{10ffff}]/gu;

/** The encoded bytes that have the shape of one UTF-8 character, or else a single byte. */
const ENCODED = /%[cd]\w%[89ab]\w|%e\w(%[89ab]\w){2}|%f[0-7](%[89ab]\w){3}|%[\da-f]{2}/gi;

/**
 * Percent-encodes a name.
 * @param {string} name
 */
export function encodeName(name) {
  /** @param {string} character */
  const encode = (character) => {
    const byte = (character.codePointAt(0) ?? 0) - FIRST_ESCAPE;
    return byte < 0x80 ? encodeURIComponent(character) : `%${byte.toString(16).toUpperCase()}`;
  };
  return [...name].map(encode).join('');
}

/**
 * Returns the text of a percent-encoded path.
 * @param {string} encoded
 */
export function decodePath(encoded) {
  return encoded.replace(ENCODED, decodeCharacter);
}

/** @param {string} encoded */
function decodeCharacter(encoded) {
  try {
    const character = decodeURIComponent(encoded);
    if (!character.match(ESCAPE)) return character;
  } catch {
    // These bytes are not UTF-8.
  }

  const bytes = encoded.slice(1).split('%');
  return String.fromCodePoint(...bytes.map((byte) => FIRST_ESCAPE + Number.parseInt(byte, 16)));
}

/**
 * Returns the text of a path as people should see it.
 * @param {string} text
 */
export function printable(text) {
  return visibleText(text.replace(ESCAPE, '\ufffd'));
}

/**
 * Prepares an encoded path for a query. There, a plus sign would stand for a space.
 * @param {string} encoded
 */
export function inQuery(encoded) {
  return encoded.replace(/[+&=;]/g, encodeURIComponent);
}
