// @ts-check
// Sizes and durations, written as ctl does on a terminal. Both are tested against the examples in fixtures/values.json.

const SIZE_UNITS = ['B', 'kB', 'MB', 'GB', 'TB', 'PB', 'EB'];

/** The length of each unit of time, in seconds. @type {Record<string, number>} */
const TIME_UNITS = { ns: 1e-9, us: 1e-6, µs: 1e-6, μs: 1e-6, ms: 1e-3, s: 1, m: 60, h: 3600, d: 86400, w: 604800 };

/** The longest duration that a peer accepts, in seconds. */
const MAX_SECONDS = 9223372036;

/** Formats a size: `82 B`, `1.5 kB`, `83 MB`. @param {number} bytes */
export function size(bytes) {
  if (bytes < 1000) return `${bytes} B`;
  const step = SIZE_UNITS.findLastIndex((_, n) => bytes >= 1000 ** n);
  const value = Math.floor((bytes / 1000 ** step) * 10 + 0.5) / 10;
  // Like ctl, this rounds a half to the even number.
  const whole = value % 2 === 0.5 ? Math.floor(value) : Math.round(value);
  return `${value < 10 ? value.toFixed(1) : whole} ${SIZE_UNITS[step]}`;
}

/** Parses a duration such as `90s` or `1d12h` into seconds. Returns null if it is invalid. @param {string} text */
export function parseDuration(text) {
  const unsigned = text.trim().replace(/^[+-]/, '');
  if (unsigned === '0') return 0;
  let seconds = 0;
  const rest = unsigned.replace(/(\d+\.?\d*|\.\d+)([^\d.]+)/gy, (_, count, unit) => {
    seconds += Number(count) * Number(TIME_UNITS[unit]);
    return '';
  });
  if (!unsigned || rest || !(seconds <= MAX_SECONDS)) return null;
  return text.trim().startsWith('-') ? -seconds : seconds;
}

/** Converts a typed duration for the REST API, whose syntax has no days. Throws if it is invalid. @param {string} text */
export function apiDuration(text) {
  const seconds = parseDuration(text);
  if (seconds === null) throw new Error(`"${text}" is not a duration; use a number with a unit, such as 90s, 12h or 30d`);
  return `${Number(seconds.toFixed(6))}s`;
}
