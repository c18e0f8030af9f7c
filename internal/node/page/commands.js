// Every command line that the page offers for copying. TestOfferedCommands runs each of them.

// quote escapes a word for a shell. Names may come from the page's URL, so they are untrusted.
const quote = word => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
const drm = (...words) => ['drm', ...words.filter(Boolean).map(quote)].join(' ');
const reasonFlag = reason => (reason ? ['--reason', reason] : []);

export const overview = () => 'drm nodes && drm get';
export const history = () => drm('history');
export const put = () => drm('put', 'websocket/mine', '{"url": "wss://example.com/feed"}');
export const edit = key => drm('edit', key);
export const retry = key => drm('retry', key);
export const restart = key => drm('restart', key);
export const tail = key => drm('tail', key);
export const explain = key => drm('explain', key) + (key.startsWith('webhook/') ? '; ' + drm('deliveries', key) : '');
export const cordon = (node, reason) => drm('cordon', node, ...reasonFlag(reason));
export const uncordon = node => drm('uncordon', node);
export const drain = (node, reason, force) => drm('drain', node, force && '--force', ...reasonFlag(reason));

export const schedules = () => drm('get', 'schedules');
export const startSchedule = () => drm('exec', 'hello', '--cron', '@every 10s', '--', 'date');
export const describeSchedule = name => drm('describe', `schedule/${name}`);
export const triggerSchedule = name => drm('trigger', `schedule/${name}`);
export const pauseSchedule = name => drm('pause', `schedule/${name}`);
export const resumeSchedule = name => drm('resume', `schedule/${name}`);
export const removeSchedule = name => drm('remove', `schedule/${name}`);

// settle replays or drops one event, or all events in the state all.
export const settle = (verb, key, {all, event}) => drm(verb, key, all ? '--all-' + all.replace('in_', '') : event);

// search returns a command that lists the same resources as the page's search. kinds are the existing kinds: drm get
// accepts a complete kind, but not a prefix.
export function search(query, kinds) {
  const args = [];
  const filters = [];
  const grep = (...words) => filters.push(['grep', '-i', ...words.map(quote)].join(' '));
  for (const word of query.split(/\s+/).filter(Boolean)) {
    const [, name, value] = word.match(/^(kind|state|phase|node|id|zone):(.+)$/i) ?? [];
    const field = name?.toLowerCase();
    if (field === 'kind' && kinds.includes(value) && !kinds.includes(args[0])) args.unshift(value);
    else if (field === 'kind') grep('-e', '^' + value);
    else if (field === 'id') grep('-e', '^[^/]*/' + value);
    else if (field === 'state' || field === 'phase') args.push('--state', value);
    else if (field === 'node' && value === 'nobody') args.push('--state', 'nobody,paused');
    else if (field) args.push('--label', `${field}=${value}`);
    else grep('-F', '-e', word);
  }
  return [drm('get', ...args), ...filters].join(' | ');
}
