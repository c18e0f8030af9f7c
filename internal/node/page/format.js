// Formatting of numbers, times and words. Times and durations are in milliseconds.

export const second = 1000;
export const minute = 60 * second;
export const hour = 60 * minute;
const day = 24 * hour;

export const formatCount = count => count.toLocaleString('en');

// pluralize returns a count with its noun, such as "1 resource" or "1,200 resources".
export const pluralize = (count, singular, plural = singular + 's') =>
  `${formatCount(count)} ${count === 1 ? singular : plural}`;

export const isOrAre = count => (count === 1 ? 'is' : 'are');
export const wasOrWere = count => (count === 1 ? 'was' : 'were');

// formatTime returns the local time of day.
export function formatTime(time, withSeconds = true) {
  const options = {hour: '2-digit', minute: '2-digit', ...(withSeconds && {second: '2-digit'})};
  return new Date(time).toLocaleTimeString('en-GB', options);
}

// formatDateTime returns the local date and time, such as "30 Dec 14:05:00", with the year unless that is this one.
export function formatDateTime(time) {
  const date = new Date(time);
  const year = date.getFullYear() === new Date().getFullYear() ? undefined : 'numeric';
  return `${date.toLocaleDateString('en-GB', {day: 'numeric', month: 'short', year})} ${formatTime(time)}`;
}

export const formatUTC = time => new Date(time).toISOString().slice(11, 19) + ' UTC';
export const differsFromUTC = time => new Date(time).getTimezoneOffset() !== 0;

export function formatDuration(ms) {
  if (ms < 1) return 'under 1 ms';
  if (ms < second) return `${Math.round(ms)} ms`;
  if (ms < minute) return `${(ms / second).toFixed(ms < 10 * second && ms % second ? 1 : 0)} s`;
  if (ms < hour) return `${Math.floor(ms / minute)} min`;
  if (ms < day) {
    const minutes = Math.floor((ms % hour) / minute);
    return `${Math.floor(ms / hour)} h${minutes ? ` ${minutes} min` : ''}`;
  }
  return `${Math.floor(ms / day)} d`;
}

// formatDowntime rounds a duration up, so that "at most" and "within" stay true: 104.2 s is "1 min 45 s".
export function formatDowntime(ms) {
  const unit = ms < second ? 1 : ms < 10 * second ? 100 : ms < hour ? second : ms < day ? minute : day;
  const rounded = Math.ceil(ms / unit) * unit;
  const seconds = rounded > minute ? (rounded % minute) / second : 0;
  return formatDuration(rounded) + (seconds ? ` ${seconds} s` : '');
}

// formatGap formats the downtime of a move, or that of a resource's last move. It returns '' if there was none.
export function formatGap({gap, gap_unknown, gap_is_upper_bound}) {
  if (gap_unknown) return 'unknown';
  return gap == null ? '' : (gap_is_upper_bound && gap ? '≤ ' : '') + formatDowntime(gap);
}

// formatElapsed rounds a duration down to whole seconds, so that a running counter doesn't flicker.
export const formatElapsed = ms => formatDuration(Math.floor(ms / second) * second);

// formatAge returns "5 s ago" or "just now".
export const formatAge = ms => (ms < 1500 ? 'just now' : `${formatElapsed(ms)} ago`);

export const replaceUnderscores = name => name.replace(/_/g, ' ');

// capitalize capitalizes text, unless its first word looks like a name, a path or a URL.
export const capitalize = text => (/^[a-z]+\b(?![-:/.\d_])/.test(text) ? text[0].toUpperCase() + text.slice(1) : text);
