// The handlers of all buttons.
import {nodePath, request, resourcePath, schedulePath} from './api.js';
import * as commands from './commands.js';
import {loadAllMoves} from './data.js';
import {confirmAction, runAction, showShortcuts} from './dialogs.js';
import {el, select} from './dom.js';
import {capitalize, formatCount, pluralize} from './format.js';
import {live, loadSetting, rewindTo, saveSetting, scheduleRender, state, togglePause} from './state.js';
import * as tail from './tail.js';
import {confirmSettle} from './views/deliveries.js';
import {openSelectedCell} from './views/grid.js';
import {pageSize} from './views/list.js';

// actions maps a button's data-do attribute to its handler, which receives the button's dataset.
export const actions = {
  // These change only the page.
  pause: togglePause,
  theme: cycleTheme,
  help: showShortcuts,
  copy: copyCommand,
  'open-cell': openSelectedCell,
  filter: ({q: query}) => toggleFilter(query),
  more: () => (state.listLimit += pageSize),
  range: ({v: minutes}) => (state.timelineMinutes = Number(minutes)),
  by: ({v: grouping}) => groupTimeline(grouping),
  rewind: ({t: time}) => runAction(() => showBoardAt(Number(time))),
  tail: ({r: key}) => (tail.isOpen() ? tail.close() : tail.open(resourcePath(key) + '/tail', scheduleRender)),

  // These change the cluster.
  retry: ({r: key}) => runAction(() => retryResource(key)),
  restart: ({r: key}) => confirmRestart(key),
  pauseResource: ({r: key}) => confirmPauseResource(key),
  resumeResource: ({r: key}) => runAction(() => request(resourcePath(key) + '/resume', {})),
  settle: ({what: verb, r: key, choice}) => runAction(() => confirmSettle(verb, key, JSON.parse(choice))),
  cordon: ({node}) => confirmCordon(node),
  uncordon: ({node}) => runAction(() => request(nodePath(node) + '/uncordon', {})),
  drain: ({node}) => runAction(() => confirmDrain(node)),
  kill: ({node}) => runAction(() => request(nodePath(node) + '/kill', {})),
  triggerSchedule: ({name}) => confirmTrigger(name),
  pauseSchedule: ({name}) => confirmPauseSchedule(name),
  resumeSchedule: ({name}) => runAction(() => request(schedulePath(name) + '/resume', {})),
  removeSchedule: ({name}) => confirmRemove(name),
};

export function applyTheme() {
  const theme = loadSetting('theme') ?? '';
  document.documentElement.dataset.theme = theme;
  select('#theme').textContent = theme || 'auto';
}

function cycleTheme() {
  saveSetting('theme', {'': 'dark', dark: 'light', light: ''}[loadSetting('theme') ?? '']);
  applyTheme();
}

function copyCommand() {
  navigator.clipboard?.writeText(select('#command').textContent);
  const button = select('#copied');
  button.textContent = 'copied';
  setTimeout(() => (button.textContent = 'copy'), 1500);
}

function toggleFilter(query) {
  state.query = state.query === query ? '' : query;
  select('#q').value = state.query;
}

function groupTimeline(grouping) {
  state.timelineBy = grouping;
  if (grouping === 'resource') runAction(() => loadAllMoves(live));
}

async function showBoardAt(time) {
  await rewindTo(time);
  location.hash = '#/board';
}

async function retryResource(key) {
  const {retried} = await request(resourcePath(key) + '/retry', {});
  if (!retried) throw new Error('the holder has not recorded the failure yet; try again in a moment');
}

function confirmRestart(key) {
  confirmAction({
    title: `Restart ${key}`,
    content: el('p', {}, 'The resource stops gracefully, unless it is done, and starts again on the same node.'),
    button: 'Restart',
    action: () => request(resourcePath(key) + '/restart', {}),
    command: () => commands.restart(key),
  });
}

function confirmPauseResource(key) {
  confirmAction({
    title: `Pause ${key}`,
    content: [
      el('p', {}, 'The resource stops gracefully, and no node runs it until it is resumed. Its stored state is kept.'),
      el('p', {}, 'A feed misses the messages of that time, unless its source keeps them.'),
    ],
    button: 'Pause',
    action: () => request(resourcePath(key) + '/pause', {}),
    command: () => commands.pauseResource(key),
  });
}

function confirmTrigger(name) {
  confirmAction({
    title: `Run ${name} now`,
    content: [
      el('p', {}, 'One process runs the job once, even if the schedule is paused.'),
      el('p', {}, 'A job of drm exec --once-in runs at its next call, so run its crontab line afterwards.'),
    ],
    button: 'Run now',
    action: () => request(schedulePath(name) + '/trigger', {}),
    command: () => commands.triggerSchedule(name),
  });
}

function confirmPauseSchedule(name) {
  confirmAction({
    title: `Pause ${name}`,
    content: el('p', {}, 'A run in progress continues. Times that pass during the pause are not run later.'),
    button: 'Pause',
    action: () => request(schedulePath(name) + '/pause', {}),
    command: () => commands.pauseSchedule(name),
  });
}

function confirmRemove(name) {
  confirmAction({
    title: `Remove ${name}`,
    content: el('p', {}, 'The schedule and the history of its runs are deleted. Stop its processes first.'),
    button: 'Remove',
    confirmName: name,
    async action() {
      await request(schedulePath(name), null, 'DELETE');
      location.hash = '#/schedules';
    },
    command: () => commands.removeSchedule(name),
  });
}

function confirmCordon(node) {
  confirmAction({
    title: `Cordon ${node}`,
    content: el('p', {}, 'The node keeps its resources and receives no new ones.'),
    asksReason: true,
    action: reason => request(nodePath(node) + '/cordon', {reason}),
    command: reason => commands.cordon(node, reason),
  });
}

// confirmDrain offers to drain a node. A dry run finds out where the node's resources would move.
async function confirmDrain(node) {
  const path = nodePath(node) + '/drain';
  const plan = await request(path, {dry_run: true});
  const force = plan.bound?.length > 0;
  confirmAction({
    title: `Drain ${node}`,
    content: [
      el('p', {}, describeDrain(plan)),
      force && el('p', {class: 'warn'}, describeImmovable(plan.bound)),
      plan.discards?.length > 0 && el('p', {class: 'warn'}, describeDiscards(plan.discards)),
      plan.others?.length > 0 && el('p', {class: 'warn'}, describeOthers(plan.others)),
    ],
    asksReason: true,
    confirmName: node,
    action: reason => request(path, {reason, force}),
    command: reason => commands.drain(node, reason, force),
  });
}

function describeDrain({held, moving, to}) {
  if (!held) return 'The node holds no resources and will receive no new ones.';
  if (!moving) return 'Nothing moves now. The node will receive no new resources.';
  const targets = Object.entries(to).map(([node, count]) => `${formatCount(count)} to ${node}`);
  return [
    `${pluralize(moving, 'resource')} will move: ${targets.join(', ')}. `,
    'Each stops here before it starts on another node.',
  ];
}

function describeOthers(others) {
  const examples = others.slice(0, 5).map(({type, name}) => `${type} ${name}`);
  const more = others.length > 5 ? ` and ${formatCount(others.length - 5)} more` : '';
  return `A reboot of the machine would also stop: ${examples.join(', ')}${more}.`;
}

function describeDiscards(feeds) {
  const examples = feeds.slice(0, 3).map(({kind, id}) => `${kind}/${id}`);
  return [
    `${pluralize(feeds.length, 'feed')} with a blocked sink will lose buffered messages: ${examples.join(', ')}. `,
    'To keep them, repair the sinks first.',
  ];
}

function describeImmovable(resources) {
  const examples = resources.slice(0, 3).map(({kind, id}) => `${kind}/${id}`);
  return [
    `${pluralize(resources.length, 'resource')} can't move and will keep running here: ${examples.join(', ')}. `,
    `${capitalize(resources[0].detail)}.`,
  ];
}
