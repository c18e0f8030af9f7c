// The entry point: routes the URL fragment to a view, renders the page, and handles input.
import {actions, applyTheme} from './actions.js';
import {updateAlarmBanner} from './alarm.js';
import {forbidChangesWhile, mayOperate, served} from './api.js';
import * as commands from './commands.js';
import {resourceURL, searchURL, signInURL, viewURL} from './components.js';
import {describeConnection, renderConnectionWarning} from './connection.js';
import {isDialogOpen, runAction, shortcutsEnabled} from './dialogs.js';
import {el, morph, select} from './dom.js';
import {differsFromUTC, formatTime, formatUTC, pluralize, second} from './format.js';
import {countResources, findNode, listResources, recountNodes} from './model.js';
import {refreshSchedules} from './schedules.js';
import {isUnassigned} from './search.js';
import {isRewound, live, now, rewindTo, scheduleRender, setRenderer, state} from './state.js';
import {renderOutage} from './summary.js';
import * as tail from './tail.js';
import {animateMovedCells, renderBoard} from './views/board.js';
import {timeAtPointer} from './views/charts.js';
import {deselectCell, paintGrids, selectCellAtPointer, selectCellByKey} from './views/grid.js';
import {renderList, searchDebounce, searchResources} from './views/list.js';
import {renderNode} from './views/node.js';
import {renderResource} from './views/resource.js';
import {renderSchedule, renderSchedules} from './views/schedules.js';
import {renderTimeline} from './views/timeline.js';

const searchBox = select('#q');

// Each view has a function that renders it, and one that returns the command line for the footer. Both receive the
// segments of the URL fragment that follow the view's name.
const views = {
  board: {render: renderBoard, command: commands.overview},
  timeline: {render: renderTimeline, command: commands.history},
  list: {render: renderList, command: () => commands.search(state.query)},
  resource: {render: renderResource, command: (kind, id) => commands.explain(`${kind}/${id}`)},
  schedules: {render: renderSchedules, command: commands.schedules},
  schedule: {render: renderSchedule, command: commands.describeSchedule},
  node: {
    render: renderNode,
    command: id => (findNode(state.cluster, id)?.cordon ? commands.uncordon(id) : commands.drain(id)),
  },
};

const showsSchedules = view => view === 'schedules' || view === 'schedule';

// decodeEscapes decodes a run of escapes such as %C3%A9. It returns them unchanged if they are not UTF-8.
function decodeEscapes(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

// parseRoute splits the URL fragment: #/node/a has the name node and the args [a], and #/list?a has the query a.
function parseRoute() {
  const route = location.hash.slice(2).replace(/(%[\da-f]{2})+/gi, decodeEscapes);
  if (route.startsWith('list?')) return {name: 'list', args: [], query: route.slice('list?'.length)};
  const [name, ...args] = route.split('/');
  return {name, args};
}

function renderPage() {
  if (!live.loaded && !live.failingSince) return; // keep the content of index.html until there is data
  recountNodes(state.cluster);
  const {name: requested, args, query} = parseRoute();
  if (query !== undefined) {
    state.query = query;
    if (document.activeElement !== searchBox) searchBox.value = query;
  }
  const name = Object.hasOwn(views, requested) ? requested : 'board';
  refreshSchedules(showsSchedules(name));
  const content = live.loaded ? views[name].render(...args) : el('h1', {}, 'The state of the cluster is unknown.');
  const warnings = [renderConnectionWarning(), renderOutage()];
  morph(select('#view'), el('main', {id: 'view', tabindex: -1, 'data-view': name}, warnings, content));
  paintGrids();
  animateMovedCells();
  updateTitle(['resource', 'node', 'schedule'].includes(name) ? args.at(-1) : name);
  updateHeader(name);
  updateAlarmBanner();
  updateFooter(views[name].command(...args));
}

function updateTitle(subject) {
  const warning = describeConnection();
  const unassigned = countResources(listResources(state.cluster).filter(isUnassigned));
  const badge = unassigned && !warning ? `(${unassigned}) ` : '';
  document.title = [warning || live.alarm, badge + subject, served.environment, 'drm'].filter(Boolean).join(' · ');
}

function describePauseButton() {
  const {frozenAt, missedUpdates} = state;
  if (isRewound()) return `${formatTime(frozenAt)}, back to live`;
  if (!frozenAt) return describeConnection() || 'live';
  return `paused at ${formatTime(frozenAt)}${missedUpdates ? `, ${pluralize(missedUpdates, 'update')} since` : ''}`;
}

function updateHeader(view) {
  for (const link of document.querySelectorAll('nav a'))
    link.toggleAttribute('aria-current', link.hash === '#/' + view);
  select('nav [href="#/schedules"]').hidden = !live.schedules.exist && !showsSchedules(view);
  select('#sign-in')?.setAttribute('href', signInURL());
  select('#user')?.toggleAttribute('hidden', live.refusedAt > 0);
  select('#pause').textContent = describePauseButton();
  select('#pause').setAttribute('aria-pressed', String(Boolean(state.frozenAt)));
  document.documentElement.classList.toggle('past', isRewound());
  document.documentElement.classList.toggle('old', Boolean(describeConnection()));
}

function updateFooter(command) {
  select('#command').textContent = command;
  const localTime = differsFromUTC(now()) ? `${formatTime(now(), false)} local, ` : '';
  select('#seen').textContent = isRewound()
    ? `as of ${formatTime(state.frozenAt)}`
    : `served by ${state.cluster.self}, ${localTime}${formatUTC(now())}`;
  const killControls = select('#kill'); // only in drm dev
  if (killControls) {
    const buttons = live.nodes
      .filter(node => node.state !== 'gone')
      .map(node => el('button', {'data-do': 'kill', 'data-node': node.id}, node.id));
    const attributes = {id: 'kill', class: 'js', hidden: !mayOperate()};
    morph(killControls, el('span', attributes, 'kill the worker of ', buttons));
  }
}

function handleClick({target}) {
  const button = target.closest('[data-do]');
  if (button) {
    actions[button.dataset.do](button.dataset);
    renderPage();
  } else if (state.hoverTime && target.closest('.tracks')) {
    runAction(() => rewindTo(state.hoverTime));
  }
}

const isGrid = element => element?.className === 'field';

function handlePointerMove(event) {
  const grid = event.target.closest?.('.field');
  if (grid) selectCellAtPointer(grid, event);
  else if (!select('#tip').hidden && !isGrid(document.activeElement)) deselectCell();

  const chart = event.target.closest?.('#view .tracks');
  const time = chart ? timeAtPointer(chart, event) : null;
  if (time !== state.hoverTime) {
    state.hoverTime = time;
    scheduleRender();
  }
}

// moveFocus focuses the next (1) or previous (-1) event or table row.
function moveFocus(step) {
  const items = [...document.querySelectorAll('.events .when, tbody th a')];
  const index = items.indexOf(document.activeElement) + step;
  items[Math.min(items.length - 1, Math.max(0, index))]?.focus();
}

const shortcuts = {
  '/': () => searchBox.focus(),
  b: () => (location.hash = '#/board'),
  t: () => (location.hash = '#/timeline'),
  l: () => (location.hash = '#/list'),
  s: () => (location.hash = '#/schedules'),
  j: () => moveFocus(1),
  k: () => moveFocus(-1),
  p: actions.pause,
  c: actions.copy,
  '?': actions.help,
};

function handleKeyDown(event) {
  const {target, key} = event;
  if (isGrid(target) && selectCellByKey(target, key)) return event.preventDefault();
  if (key === 'Escape' && !isDialogOpen()) return clearSearch();
  const hasModifier = event.ctrlKey || event.metaKey || event.altKey;
  const isBusy = isDialogOpen() || target.matches('input, textarea');
  if (hasModifier || isBusy || !shortcutsEnabled() || !shortcuts[key]) return;
  event.preventDefault();
  shortcuts[key]();
  renderPage();
}

function clearSearch() {
  state.query = searchBox.value = '';
  searchBox.blur();
  if (parseRoute().query) history.replaceState(null, '', '#/list');
  renderPage();
}

// handleSearchInput filters the board and the timeline in place, and switches from any other view to the list.
function handleSearchInput() {
  Object.assign(state, {query: searchBox.value.trim(), queryTypedAt: Date.now(), listLimit: 100});
  if (live.groups) setTimeout(renderPage, searchDebounce + 10);
  if (!['board', 'timeline', ''].includes(parseRoute().name)) history.replaceState(null, '', searchURL(state.query));
  renderPage();
}

// handleSearchSubmit opens the node that the query names, the only match, or the first match of the list. Otherwise it
// opens the list.
function handleSearchSubmit(event) {
  event.preventDefault();
  searchBox.blur();
  const node = findNode(state.cluster, state.query);
  const matches = searchResources(state.query).resources;
  const opensResource = matches.length === 1 || (matches.length > 1 && parseRoute().name === 'list');
  if (node || opensResource) {
    location.hash = node ? viewURL('node', node.id) : resourceURL(matches[0]);
    state.query = searchBox.value = '';
  } else {
    location.hash = searchURL(state.query);
  }
}

let previousView = '';

function handleNavigation() {
  const {name} = parseRoute();
  const selectsEvent = name === 'timeline' && previousView === 'timeline';
  previousView = name;
  tail.reset();
  state.hoverTime = null;
  deselectCell();
  renderPage();
  if (selectsEvent) return; // keep the scroll position and the focus
  scrollTo(0, 0);
  if (!searchBox.matches(':focus')) select('#view').focus({preventScroll: true});
}

// showFailoverNotice explains the change of address if another node's page has redirected here.
function showFailoverNotice() {
  const failedNode = new URLSearchParams(location.search).get('after');
  if (!failedNode) return;
  history.replaceState(null, '', location.pathname + location.hash);
  const notice = select('#tip');
  notice.replaceChildren(`${failedNode} stopped responding. Switched to ${live.self}.`);
  Object.assign(notice, {hidden: false, className: 'moved'});
}

setRenderer(renderPage);
forbidChangesWhile(() => isRewound() || live.refusedAt > 0);
document.addEventListener('click', handleClick);
document.addEventListener('pointermove', handlePointerMove);
document.addEventListener('keydown', handleKeyDown);
document.addEventListener('focusout', ({target}) => {
  if (isGrid(target)) deselectCell();
});
searchBox.addEventListener('input', handleSearchInput);
select('#search').addEventListener('submit', handleSearchSubmit);
addEventListener('hashchange', handleNavigation);
addEventListener('resize', scheduleRender);
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', scheduleRender);
// Keep the durations on the page current.
setInterval(() => {
  if (!state.frozenAt && !document.hidden) scheduleRender();
}, second);

document.documentElement.classList.add('live');
applyTheme();
showFailoverNotice();
renderPage();
