// The list of schedules, and the view of one schedule with its last runs.
import {mayOperate} from '../api.js';
import * as commands from '../commands.js';
import {
  renderMarker,
  renderNote,
  renderSection,
  renderSignInLink,
  renderTable,
  renderUTC,
  viewURL,
} from '../components.js';
import {el} from '../dom.js';
import {
  capitalize,
  formatAge,
  formatCount,
  formatDateTime,
  formatDuration,
  formatElapsed,
  hour,
  isOrAre,
  minute,
  pluralize,
  second,
} from '../format.js';
import {listTroubledSchedules, readSchedules} from '../schedules.js';
import {now, state} from '../state.js';
import {renderUnknownSchedules} from '../summary.js';

const phaseTones = {scheduled: 'well', running: 'moving', troubled: 'trouble', paused: 'paused'};
const resultTones = {
  succeeded: 'well',
  running: 'moving',
  failed: 'trouble',
  interrupted: 'over',
  missed: 'nobody',
  skipped: 'nobody',
  waiting: 'nobody',
  paused: 'paused',
};

const toneOfRun = run => resultTones[run.result] ?? 'unknown';
const hasBegun = run => !['missed', 'skipped', 'paused', 'waiting'].includes(run.result);
const keyOfRun = run => run.epoch ?? `${run.result} ${run.first ?? run.due}`;
const renderPhase = ({phase}) => [renderMarker(phaseTones[phase] ?? 'unknown'), phase];
const renderHeadline = (...content) => el('div', {class: 'headline'}, content);

// renderUnavailable stands in for a view while there is no current report.
const renderUnavailable = () =>
  renderHeadline(el('h1', {}, 'Schedules'), renderUnknownSchedules() || renderNote('Loading…'));

export function renderSchedules() {
  const {items} = readSchedules();
  if (!items) return renderUnavailable();
  if (!items.length) {
    const hint = el('p', {}, 'Start one: ', el('code', {}, commands.startSchedule()));
    return renderHeadline(el('h1', {}, 'There are no schedules yet.'), hint);
  }
  const troubled = listTroubledSchedules();
  const total = pluralize(items.length, 'schedule');
  const title = troubled.length
    ? `${formatCount(troubled.length)} of ${total} ${isOrAre(troubled.length)} troubled.`
    : total;
  return el(
    'div',
    {class: 'schedules'},
    renderHeadline(el('h1', {'aria-live': 'polite'}, title)),
    renderRunLegend(items.flatMap(({runs}) => runs)),
    renderTable({
      label: 'schedules',
      columns: ['schedule', 'phase', 'last runs', 'expression', 'next', 'processes', 'reason or last result'],
      rows: [...new Set([...troubled, ...items])].map(renderScheduleRow),
    }),
  );
}

function renderScheduleRow(schedule) {
  const {name, expression, next, processes, reason, runs} = schedule;
  const last = runs.find(hasBegun);
  const lastResult = last ? `${describeResult(last)}${last.node ? ` on ${last.node}` : ''}` : 'no run yet';
  return el(
    'tr',
    {'data-key': name},
    el('th', {scope: 'row'}, el('a', {class: 'id', href: viewURL('schedule', name)}, name)),
    el('td', {}, renderPhase(schedule)),
    el('td', {}, renderRunChart(runs, {brief: true})),
    el('td', {}, el('code', {}, expression)),
    el('td', {title: next && formatDateTime(next)}, next ? describeDistance(next) : '–'),
    el('td', {class: 'id'}, abridgeProcesses(processes)),
    el('td', {class: 'soft'}, reason ?? lastResult),
  );
}

function abridgeProcesses(processes) {
  const names = processes.slice(0, 2).map(({node}) => node);
  return (names.join(', ') || 'none') + (processes.length > 2 ? ` +${processes.length - 2}` : '');
}

// describeDistance returns "in 5 min", "just now" or "5 min ago".
function describeDistance(time) {
  const ahead = Date.parse(time) - now();
  return ahead > 0 ? `in ${formatElapsed(Math.max(ahead, second))}` : formatAge(-ahead);
}

export function renderSchedule(name) {
  const {items} = readSchedules();
  if (!items) return renderUnavailable();
  const schedule = items.find(item => item.name === name);
  const crumb = el('p', {class: 'crumb'}, el('a', {href: '#/schedules'}, 'schedules'));
  if (!schedule) {
    return renderHeadline(crumb, el('h1', {}, `Schedule ${name} not found.`), el('p', {}, 'It may have been removed.'));
  }
  const {phase, reason, runs} = schedule;
  return el(
    'div',
    {class: 'page schedules'},
    renderHeadline(
      crumb,
      el('h1', {class: 'id'}, name),
      el('p', {class: 'state'}, el('b', {}, renderPhase(schedule))),
      !state.frozenAt && el('div', {class: 'acts'}, renderOperations(schedule)),
    ),
    reason && el('section', {class: phase === 'troubled' ? 'ail' : 'ail over'}, el('p', {}, capitalize(reason))),
    el(
      'div',
      {class: 'columns', 'data-key': 'columns'},
      renderSection('Last runs', renderRunLegend(runs), runs.length ? renderRunChart(runs) : renderNote('No run yet.')),
      renderSection('Details', renderFacts(schedule)),
    ),
    runs.length > 0 &&
      renderTable({
        label: 'last runs, newest first',
        columns: ['due', 'node', 'started', 'duration', 'exit code', 'result'],
        rows: runs.map(renderRunRow),
      }),
  );
}

// renderOperations returns a button for each operation, or its command if the user may not operate.
function renderOperations({name, phase}) {
  const operations = [
    ['triggerSchedule', 'Run now…'],
    phase === 'paused' ? ['resumeSchedule', 'Resume'] : ['pauseSchedule', 'Pause…'],
    ['removeSchedule', 'Remove…'],
  ];
  if (!mayOperate()) {
    return [operations.map(([action]) => el('code', {}, commands[action](name))), renderSignInLink()];
  }
  return operations.map(([action, label]) =>
    el('button', {'data-do': action, 'data-name': name, class: action === 'removeSchedule' && 'careful'}, label),
  );
}

function renderFacts({expression, next, triggered_at, processes, last_success, failures, runs}) {
  const renderMoment = time => time && [formatDateTime(time), el('small', {class: 'utc'}, describeDistance(time))];
  const describeProcess = ({node, expression: own, error}) =>
    own === expression && !error ? node : `${node} (${error ?? own})`;
  const facts = {
    Expression: el('code', {}, expression),
    Next: renderMoment(next),
    Triggered: renderMoment(triggered_at),
    Processes: processes.length ? el('span', {class: 'id'}, processes.map(describeProcess).join(', ')) : 'none',
    'Last success': renderMoment(last_success) ?? 'none',
    'Last failure': renderMoment(runs.find(({result}) => ['failed', 'interrupted'].includes(result))?.due),
    Failures: formatCount(failures),
  };
  const items = Object.entries(facts).map(([term, value]) => value && [el('dt', {}, term), el('dd', {}, value)]);
  return el('dl', {class: 'facts'}, items);
}

// measureRun returns how long a run took or has taken so far, or undefined if that is unknown.
const measureRun = run =>
  run.result === 'running' && run.started ? Math.max(0, now() - Date.parse(run.started)) : run.duration_ms;

// formatRunTime adds the seconds to a duration in minutes, so that similar runs can be compared.
function formatRunTime(ms) {
  const hasSeconds = ms > minute && ms < hour && ms % minute >= second;
  return formatDuration(ms) + (hasSeconds ? ` ${formatElapsed(ms % minute)}` : '');
}

function describeDuration(run) {
  const duration = measureRun(run);
  if (duration == null) return hasBegun(run) ? 'unknown' : '–';
  return formatRunTime(duration) + (run.result === 'running' ? ' so far' : '');
}

function describeResult({result, error, times, first}) {
  const count = times > 1 ? ` (${formatCount(times)} times from ${formatDateTime(first)})` : '';
  return result + (error ? `: ${error}` : '') + count;
}

// describeRun returns the text of a run's bar.
function describeRun(run) {
  const parts = [
    formatDateTime(run.started ?? run.due) + (run.node ? ` on ${run.node}` : ''),
    measureRun(run) != null && describeDuration(run),
    run.exit_code != null && `exit code ${run.exit_code}`,
    describeResult(run),
  ];
  return parts.filter(Boolean).join(', ');
}

function renderRunLegend(runs) {
  const results = new Set(runs.map(({result}) => result));
  const items = [...results].sort().map(result => el('li', {}, renderMarker(toneOfRun({result})), result));
  return items.length > 0 && el('div', {class: 'legend'}, el('ul', {'aria-label': 'legend'}, items));
}

// renderRunChart returns a bar for each entry of the history, oldest first, above the marker of its result. The text of
// a bar appears when it has the focus or the pointer. A brief chart is a picture for a table's row.
function renderRunChart(runs, {brief} = {}) {
  const longest = Math.max(0, ...runs.map(run => measureRun(run) ?? 0));
  const bars = runs.toReversed().map(run => {
    const duration = measureRun(run);
    return el(
      'li',
      {'data-key': keyOfRun(run), class: toneOfRun(run), ...(brief ? {title: describeRun(run)} : {tabindex: 0})},
      el('b', duration == null ? {class: 'unmeasured'} : {style: {'--share': duration / (longest || 1)}}),
      renderMarker(toneOfRun(run)),
      !brief && el('span', {}, describeRun(run)),
    );
  });
  if (brief) {
    const counts = [...Map.groupBy(runs, run => run.result)].map(([result, {length}]) => `${length} ${result}`);
    return el('div', {role: 'img', 'aria-label': counts.join(', ') || 'none'}, el('ol', {class: 'runs brief'}, bars));
  }
  return el(
    'div',
    {class: 'chart'},
    longest > 0 && el('small', {class: 'soft'}, `longest: ${formatRunTime(longest)}`),
    el('ol', {class: 'runs', 'aria-label': 'last runs, oldest first'}, bars),
  );
}

function renderRunRow(run) {
  return el(
    'tr',
    {'data-key': keyOfRun(run)},
    el('th', {scope: 'row'}, run.triggered ? 'triggered' : [formatDateTime(run.due), renderUTC(run.due)]),
    el('td', {class: 'id'}, run.node ?? '–'),
    el('td', {}, run.started ? formatDateTime(run.started) : '–'),
    el('td', {}, describeDuration(run)),
    el('td', {}, run.exit_code ?? '–'),
    el('td', {class: 'soft'}, renderMarker(toneOfRun(run)), describeResult(run)),
  );
}
