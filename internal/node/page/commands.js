// Every command line that the page offers for copying. TestOfferedCommands runs each of them.

// quote escapes a word for a shell. Names may come from the page's URL, so they are untrusted.
const quote = word => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
const drm = (...words) => ['drm', ...words.filter(Boolean).map(quote)].join(' ');
const reasonFlag = reason => (reason ? ['--reason', reason] : []);

export const overview = () => 'drm nodes && drm get';
export const search = query => drm('get', query && '--search', query);
export const history = () => drm('history');
export const put = () => drm('put', 'websocket/mine', '{"url": "wss://example.com/feed"}');
export const edit = key => drm('edit', key);
export const retry = key => drm('retry', key);
export const restart = key => drm('restart', key);
export const pauseResource = key => drm('pause', key);
export const resumeResource = key => drm('resume', key);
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

// settle replays or drops one event, or all events in the state all, as a dry run saw them at the revision asOf.
export const settle = (verb, key, {all, event, asOf}) =>
  drm(verb, key, all ? '--all-' + all.replace('in_', '') : event, asOf && '--as-of', asOf);
