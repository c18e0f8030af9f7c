// The timeline: a chart of the history, and the list of its events.
import {readCached} from '../api.js';
import {renderNote, renderResourceLink, renderTableHead, renderTime, viewURL} from '../components.js';
import {el} from '../dom.js';
import {capitalize, formatCount, formatDuration, formatGap, minute} from '../format.js';
import {isUnplanned, longestGap, parseEvent} from '../model.js';
import {compareSeverity, compileQuery} from '../search.js';
import {chartEnd, live, state} from '../state.js';
import {describeEvent, renderHeadline} from '../summary.js';
import {renderNodeChart, renderResourceChart} from './charts.js';

const maxLanes = 40;
const maxMoves = 12;
const rangeLabels = {15: '15 min', 60: '1 hour', 360: '6 hours'}; // by minutes

// renderTimeline shows the timeline. The event with the ID selectedEvent, if any, is expanded.
export function renderTimeline(selectedEvent) {
  state.selectedEvent = selectedEvent ?? null;
  const begin = chartEnd() - state.timelineMinutes * minute;
  const events = state.chartCluster.history.filter(event => event.at > begin).reverse();
  return el(
    'div',
    {},
    renderHeadline(),
    renderToolbar(),
    state.timelineBy === 'node' ? renderNodeChart(state.timelineMinutes) : renderMatchingResources(),
    el('h2', {}, 'Events ', el('small', {}, 'j and k select the next and previous one')),
    el('ol', {class: 'events'}, events.map(renderEvent)),
  );
}

function renderToolbar() {
  const renderTab = (action, value, label, current) =>
    el('button', {'data-do': action, 'data-v': value, 'aria-pressed': String(value === current)}, label);
  const groupings = ['node', 'resource'].map(by => renderTab('by', by, `by ${by}`, state.timelineBy));
  const ranges = Object.entries(rangeLabels).map(([minutes, label]) =>
    renderTab('range', Number(minutes), label, state.timelineMinutes),
  );
  return el(
    'div',
    {class: 'tools'},
    el('span', {role: 'group', 'aria-label': 'lanes'}, groupings),
    el('span', {role: 'group', 'aria-label': 'time range'}, ranges),
    el(
      'span',
      {class: 'soft'},
      `Time zone: ${Intl.DateTimeFormat().resolvedOptions().timeZone}. Gaps are not to scale.`,
      !live.groups && ' Click the chart to see the cluster at that time.',
    ),
  );
}

function renderMatchingResources() {
  const resources = [...state.cluster.resources.values()]
    .filter(compileQuery(state.query))
    .sort((a, b) => compareSeverity(a, b) || (b.movedAt ?? 0) - (a.movedAt ?? 0));
  return [
    renderResourceChart(resources.slice(0, maxLanes), state.timelineMinutes, state.chartCluster.history),
    resources.length > maxLanes &&
      renderNote(
        `Showing ${maxLanes} of ${formatCount(resources.length)}: `,
        'problems first, then the most recently moved. Search to see others.',
      ),
  ];
}

function renderEvent(event) {
  const selected = event.id === state.selectedEvent;
  const isInSentence = event.type === 'balanced' || event.type === 'put';
  const note = event.note && !isInSentence && el('span', {class: 'soft'}, ' ', capitalize(event.note), '.');
  return el(
    'li',
    {class: isUnplanned(event) ? 'bad' : '', 'data-key': event.id, 'aria-current': selected && 'true'},
    el(
      'a',
      {class: 'when', href: selected ? '#/timeline' : viewURL('timeline', event.id)},
      renderTime(event.at),
      el('span', {class: 'hide'}, selected ? ', hide moves' : ', show moves'),
    ),
    el('div', {}, el('p', {}, describeEvent(event), note), selected && renderEventDetails(event)),
    el('span', {class: 'soft'}, formatDuration(chartEnd() - event.at), ' ago'),
  );
}

function renderEventDetails(event) {
  const afterLastMove = Math.max(event.at, ...event.moves.map(move => move.at)) + 1;
  return [
    event.count > 0 && el('div', {class: 'scroll'}, renderMoves(event)),
    !live.groups && el('button', {'data-do': 'rewind', 'data-t': afterLastMove}, 'Show the board at this time'),
  ];
}

// renderMoves lists the moves of an event that had the longest gaps.
function renderMoves(event) {
  const isPartial = event.moves.length < event.count;
  const complete = isPartial && readCached(live, `v1/history/${event.id}?limit=5000`, 1e9, event.count).value;
  const moves = (complete ? parseEvent(complete) : event).moves.toSorted((a, b) => b.gap - a.gap);
  const renderGap = move => {
    const width = (move.gap / (longestGap(event) || 1)) * 90 + 'px';
    return [move.gap != null && el('i', {class: 'bar', style: {width}}), formatGap(move)];
  };
  const rows = moves
    .slice(0, maxMoves)
    .map(move =>
      el(
        'tr',
        {},
        el('td', {}, renderResourceLink(move.key)),
        el('td', {}, move.from ?? ''),
        el('td', {}, move.to ?? ''),
        el('td', {}, renderGap(move)),
        el('td', {class: 'soft'}, move.epoch),
      ),
    );
  const caption =
    moves.length > maxMoves
      ? `The ${maxMoves} of ${formatCount(event.count)} moves with the longest downtime`
      : 'Moves, longest downtime first';
  return el(
    'table',
    {class: 'moves'},
    el('caption', {}, caption),
    renderTableHead(['resource', 'from', 'to', 'downtime', 'epoch']),
    el('tbody', {}, rows),
  );
}
