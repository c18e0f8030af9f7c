// The two history charts. The node chart has a lane for each node, as thick as the number of resources that the node
// holds, and a ribbon for each move between nodes. The resource chart has a lane for each resource, divided by holder.
import {describePhase, renderMarker, resourceURL} from '../components.js';
import {el, select} from '../dom.js';
import {formatCount, formatGap, formatTime, minute, second} from '../format.js';
import {isDeparture, isEtcdFailure, isNodeFailure, isUnplanned, listPlacements} from '../model.js';
import {toneOf} from '../search.js';
import {chartEnd, isRewound, now, state} from '../state.js';

const maxLanes = 40;

// chartBegin returns the time at the left edge. A history that is shorter than minutes is stretched to fill the chart.
function chartBegin(end, minutes) {
  const firstEvent = state.chartCluster.history[0]?.at ?? 0;
  return Math.max(end - minutes * minute, Math.min(end - 30 * second, firstEvent - 5 * second));
}

// chooseTickInterval returns the shortest round interval that divides duration into at most maxTicks.
function chooseTickInterval(duration, maxTicks) {
  const intervals = [0.25, 0.5, 1, 5, 10, 15, 30, 60];
  return (intervals.find(minutes => duration / minute / minutes <= maxTicks) ?? 120) * minute;
}

const changesMembership = event => isDeparture(event) || event.type === 'joined';

// listSteps returns the changes that the node chart draws, oldest first, as {at, event, flows, membership}. A step
// takes no time, so resources that were down for long leave their node in one step and arrive in another.
function listSteps() {
  return state.chartCluster.history
    .flatMap(splitEvent)
    .filter(step => step.flows.length || step.membership)
    .sort((a, b) => a.at - b.at);
}

// separateLateMoves returns a flow of a failover, with a flow of its own for each known move that came seconds after
// the first. A flow has the time of its first move, but an outage of etcd can hold the others up.
function separateLateMoves(flow, event) {
  const moves = event.moves.filter(move => move.from === flow.from && move.to === flow.to);
  const firstAt = moves.reduce((first, move) => Math.min(first, move.at), Infinity);
  const late = moves.filter(move => move.at - firstAt > 3 * second);
  const stopped = flow.stopped ?? new Date(event.at).toISOString();
  return [
    {...flow, count: flow.count - late.length},
    ...late.map(move => ({...flow, count: 1, stopped, started: new Date(move.at).toISOString()})),
  ];
}

// splitEvent returns the steps of an event, some of which may be empty.
export function splitEvent(event) {
  const parts = isNodeFailure(event) ? event.flows.flatMap(flow => separateLateMoves(flow, event)) : event.flows;
  const membership = changesMembership(event);
  const prompt = parts.filter(flow => !flow.stopped && flow.from !== flow.to);
  const delayed = parts.filter(flow => flow.stopped);
  const stops = delayed.map(({from, count}) => ({from, count}));
  const lastStop = Math.max(0, ...delayed.map(flow => Date.parse(flow.stopped)));
  const stoppedAt = membership ? Math.min(lastStop, event.at) : lastStop; // no later than their node
  const bySecond = Map.groupBy(delayed, flow => Math.ceil(Date.parse(flow.started) / second) * second);
  const starts = [...bySecond].map(([at, flows]) => ({
    at: Math.max(at, stoppedAt),
    event,
    flows: flows.map(({to, count}) => ({to, count})),
  }));
  return [{at: stoppedAt, event, flows: stops}, {at: event.at, event, membership, flows: prompt}, ...starts];
}

// applyToTallies updates tallies, a map from node ID to {held, up}. A direction of 1 applies the step, -1 undoes it.
function applyToTallies(tallies, {event, flows, membership}, direction) {
  for (const {from, to, count} of flows) {
    if (tallies.has(to)) tallies.get(to).held += direction * count;
    if (tallies.has(from)) tallies.get(from).held -= direction * count;
  }
  if (membership && tallies.has(event.node)) {
    tallies.get(event.node).up = isDeparture(event) ? direction < 0 : direction > 0;
  }
}

const tallyNode = node => ({held: node.held, up: node.state !== 'gone'});

// tallyNodesAt returns each node's {held, up} at time, by undoing all later steps.
function tallyNodesAt(time) {
  const tallies = new Map(state.chartCluster.nodes.map(node => [node.id, tallyNode(node)]));
  for (const step of listSteps().toReversed()) {
    if (step.at > time) applyToTallies(tallies, step, -1);
  }
  return tallies;
}

// layOutChart returns the geometry of the node chart, in pixels. x converts a time, and y a node ID.
function layOutChart(minutes, compact) {
  const view = select('#view');
  const width = Math.max(280, view.clientWidth - 2 * parseFloat(getComputedStyle(view).paddingLeft));
  const narrow = width < 600;
  const fontScale = parseFloat(getComputedStyle(document.documentElement).fontSize) / 15;
  const end = chartEnd();
  const begin = chartBegin(end, minutes);
  const {nodes: allNodes, history} = state.chartCluster;
  const nodes = allNodes
    .filter(node => node.state !== 'gone' || history.some(event => event.at > begin && event.node === node.id))
    .slice(0, maxLanes);
  const crowded = nodes.length > 6;
  const left = narrow ? 54 : 84 * fontScale;
  const top = compact ? 4 : 46;
  const [crowdedLane, roomyLane] = compact ? [17, 32] : [40, 78];
  const laneHeight = crowded ? crowdedLane : roomyLane;
  const centres = new Map(nodes.map((node, i) => [node.id, top + laneHeight * (i + 0.5)]));
  return {
    nodes,
    begin,
    end,
    compact,
    narrow,
    crowded,
    fontScale,
    left,
    top,
    width,
    height: top + laneHeight * nodes.length + 24,
    maxThickness: laneHeight * (compact ? 0.6 : 0.5),
    hasLane: id => centres.has(id),
    x: time => left + ((time - begin) / (end - begin)) * (width - left),
    y: id => centres.get(id),
  };
}

// renderNodeChart returns the node chart for the last minutes. A compact chart has no event labels.
export function renderNodeChart(minutes, {compact = false} = {}) {
  const chart = layOutChart(minutes, compact);
  const {bands, ribbons, labels} = traceEvents(chart);
  const hovered = state.hoverTime && tallyNodesAt(state.hoverTime);
  const attributes = {
    class: 'tracks',
    width: chart.width,
    height: chart.height,
    'data-begin': chart.begin,
    'data-end': chart.end,
    'data-left': chart.left,
    'data-width': chart.width - chart.left,
    role: 'img',
    'aria-label': `Resources per node in the last ${minutes} minutes. The list of events has the same data as text.`,
  };
  return el(
    'svg',
    attributes,
    renderTimeAxis(chart),
    renderOutages(chart),
    !compact && renderEventLabels(chart, labels),
    bands,
    ribbons,
    renderTroubleMarkers(chart),
    chart.nodes.map(node => renderLaneLabel(chart, node, hovered ? hovered.get(node.id) : tallyNode(node))),
    isRewound() && state.frozenAt > chart.begin && renderTimeLine(chart, 'here', state.frozenAt),
    hovered && renderHover(chart, hovered),
  );
}

// timeAtPointer returns the time under the pointer in a node chart, or null if the pointer is outside the lanes.
export function timeAtPointer(svg, {clientX}) {
  const [begin, end, left, width] = ['begin', 'end', 'left', 'width'].map(name => Number(svg.dataset[name]));
  const time = begin + ((clientX - svg.getBoundingClientRect().x - left) / width) * (end - begin);
  return time < begin || time > end ? null : time;
}

// spreadSteps returns the x position of each step, and the width that all steps get. A step takes milliseconds, so it
// is drawn wider than it was, and close steps are drawn side by side. The width shrinks until each step is near its
// true position.
function spreadSteps(chart, steps) {
  const margin = 4;
  const maxShift = 20;
  for (let eventWidth = chart.compact ? 18 : chart.narrow ? 16 : 34; ; eventWidth /= 1.5) {
    // Push overlapping events to the right, then push them back from the right edge.
    const positions = [];
    for (const step of steps) {
      positions.push(Math.max(chart.x(step.at), (positions.at(-1) ?? 0) + eventWidth + margin));
    }
    let limit = chart.width - eventWidth;
    for (let i = positions.length - 1; i >= 0; i--) {
      positions[i] = Math.min(positions[i], limit);
      limit = positions[i] - eventWidth - margin;
    }
    const fits = positions.every((x, i) => Math.abs(x - chart.x(steps[i].at)) < maxShift);
    if (fits || eventWidth < 5) return {positions, eventWidth};
  }
}

// traceEvents replays the history from left to right. It returns the lanes' bands between steps, the ribbons of each
// step, and the labels to write above them. There are no bands before the history begins and while etcd is unreachable,
// because nothing is known about those times.
function traceEvents(chart) {
  const {historyBegan, outage} = state.chartCluster;
  const steps = listSteps().filter(step => step.at > chart.begin);
  const {positions, eventWidth} = spreadSteps(chart, steps);
  const tallies = tallyNodesAt(chart.begin);
  const maxHeld = Math.max(1, ...[...chart.nodes, ...tallies.values()].map(({held}) => held)) * 1.3;
  const thicknessOf = count => (count / maxHeld) * chart.maxThickness;
  const bandStarts = new Map(chart.nodes.map(node => [node.id, chart.x(Math.max(chart.begin, historyBegan))]));
  const result = {bands: [], ribbons: [], labels: []};

  // endBands draws the current band of some nodes up to x, where their next band starts.
  const endBands = (ids, x) => {
    for (const id of new Set(ids.filter(chart.hasLane))) {
      const {held, up} = tallies.get(id);
      const start = bandStarts.get(id);
      if (x > start) result.bands.push(renderBand(start, x, chart.y(id), up, Math.max(1.5, thicknessOf(held))));
      bandStarts.set(id, Math.max(x, start));
    }
  };
  const countHeld = () => new Map([...tallies].map(([id, {held}]) => [id, held]));

  steps.forEach((step, i) => {
    const x = positions[i];
    const {event, flows, membership} = step;
    endBands([...flows.map(flow => flow.from), membership && isDeparture(event) && event.node], x);
    endBands([...flows.map(flow => flow.to), event.type === 'joined' && event.node], x + eventWidth);
    const before = countHeld();
    applyToTallies(tallies, step, 1);
    result.ribbons.push(renderRibbons(chart, step, {x, eventWidth, before, after: countHeld(), thicknessOf}));
    const isLabelled = 'membership' in step && chart.hasLane(event.node) && (eventWidth > 8 || isUnplanned(event));
    if (isLabelled) result.labels.push({event, x});
  });
  endBands([...bandStarts.keys()], outage ? chart.x(Date.parse(outage.since)) : chart.width);
  return result;
}

// renderOutages shades the times at which etcd was unreachable or rejected writes.
function renderOutages(chart) {
  return state.chartCluster.history
    .filter(event => isEtcdFailure(event) && !(event.until < chart.begin))
    .map(({at, until}) => {
      const x = chart.x(Math.max(at, chart.begin));
      const width = Math.max(2, chart.x(until || chart.end) - x);
      return el('rect', {class: 'outage', x, y: chart.top, width, height: chart.height - 20 - chart.top});
    });
}

function renderBand(start, end, y, up, thickness) {
  if (!up) return el('line', {class: 'away', x1: start + 4, x2: end - 2, y1: y, y2: y});
  return el('rect', {class: 'band', x: start, y: y - thickness / 2, width: end - start + 0.5, height: thickness});
}

// renderRibbons draws a step's moves between lanes, and a bar at the end of the lane of a node that departed. before
// and after map node IDs to the number of resources held.
function renderRibbons(chart, {event, flows, membership}, {x, eventWidth, before, after, thicknessOf}) {
  const {y, hasLane, maxThickness} = chart;
  const offsets = new Map();
  // attach returns the y at which a ribbon meets the band of node id. Ribbons stack inwards from the edge that faces
  // the other node, or from top to bottom if the whole band moves.
  const attach = (end, id, other, thickness, bandThickness, wholeBand) => {
    const side = Math.sign(y(other) - y(id));
    const key = end + id + (wholeBand ? '' : side);
    const offset = offsets.get(key) ?? 0;
    offsets.set(key, offset + thickness);
    const fromEdge = offset + thickness / 2 - bandThickness / 2;
    return y(id) + (wholeBand ? fromEdge : -side * fromEdge);
  };
  const ribbons = flows
    .filter(flow => hasLane(flow.from) && hasLane(flow.to))
    .sort((a, b) => y(a.from) - y(b.from) || y(a.to) - y(b.to))
    .map(({from, to, count}) => {
      const thickness = thicknessOf(count);
      const startY = attach('start', from, to, thickness, thicknessOf(before.get(from)), !after.get(from));
      const endY = attach('end', to, from, thickness, thicknessOf(after.get(to)), !before.get(to));
      const stub = eventWidth * 0.14;
      const path = `M${x - 1} ${startY}h${stub}L${x + eventWidth - stub} ${endY}H${x + eventWidth + 1}`;
      return el('path', {class: 'link', 'stroke-width': Math.max(1, Math.min(thickness, eventWidth / 2)), d: path});
    });
  const endBar =
    membership &&
    isDeparture(event) &&
    hasLane(event.node) &&
    el('rect', {class: 'end', x: x - 3, y: y(event.node) - maxThickness / 2 - 3, width: 4, height: maxThickness + 6});
  const classes = `event${isUnplanned(event) ? ' bad' : ''}${state.selectedEvent === event.id ? ' picked' : ''}`;
  return el('g', {class: classes}, ribbons, endBar);
}

// renderEventLabels writes labels in two rows above the lanes. Failures are placed first, and labels that don't fit are
// omitted.
function renderEventLabels(chart, labels) {
  const rows = [[], []]; // the occupied intervals
  return labels
    .toSorted((a, b) => isUnplanned(b.event) - isUnplanned(a.event))
    .map(({event, x}) => {
      const unplanned = isUnplanned(event);
      let text = `${event.node} ${event.type}`;
      const {moved} = event.outcome;
      if (unplanned && moved && !chart.narrow) text += `, ${formatCount(moved)} failed over`;
      const width = text.length * (unplanned ? 7.2 : 6.6) * chart.fontScale + 12;
      const left = Math.min(x - 3, chart.width - width);
      const row = rows.findIndex(intervals => intervals.every(([start, end]) => left > end || left + width < start));
      if (row < 0) return null;
      rows[row].push([left, left + width]);
      const laneTop = chart.y(event.node) - chart.maxThickness / 2 - 3;
      return el(
        'g',
        {},
        el('line', {class: 'lead', x1: x - 1, x2: x - 1, y1: 17 + row * 17, y2: laneTop}),
        el('text', {class: unplanned ? 'label' : 'soft', x: left, y: 13 + row * 17}, text),
      );
    });
}

function renderTroubleMarkers(chart) {
  return state.chartCluster.history
    .filter(event => event.type === 'trouble')
    .flatMap(event => event.moves)
    .filter(move => move.at > chart.begin && chart.hasLane(move.to))
    .map(move => el('path', {class: 'lamp', d: `M${chart.x(move.at)} ${chart.y(move.to) - 6}l6 11h-12z`}));
}

function renderTimeLine(chart, className, time) {
  return el('line', {class: className, x1: chart.x(time), x2: chart.x(time), y1: chart.top, y2: chart.height - 20});
}

function renderAxisText(chart, className, x, text, anchor = 'middle') {
  return el('text', {class: className, x, y: chart.height - 5, 'text-anchor': anchor}, text);
}

function renderTimeAxis(chart) {
  const interval = chooseTickInterval(chart.end - chart.begin, chart.narrow ? 4 : 12);
  const withSeconds = interval < minute;
  const ticks = [];
  for (let time = Math.ceil(chart.begin / interval) * interval; time < chart.end; time += interval) {
    const x = chart.x(time);
    if (x <= chart.left + 14 || x >= chart.width - (withSeconds ? 76 : 44)) continue;
    const label = renderAxisText(chart, 'soft', x, formatTime(time, withSeconds));
    ticks.push(el('g', {}, renderTimeLine(chart, 'tick', time), label));
  }
  const endText = state.pausedAt ? formatTime(state.pausedAt) : 'now';
  return [ticks, renderAxisText(chart, 'soft', chart.width, endText, 'end')];
}

function renderLaneLabel(chart, node, {held, up}) {
  const y = chart.y(node.id);
  const oneLine = chart.compact || chart.crowded;
  return el(
    'g',
    {},
    el('text', {class: 'lane', x: 0, y: y + (oneLine ? 4 : 0)}, node.id),
    !oneLine && el('text', {class: 'soft', x: 0, y: y + 16}, up ? `holds ${formatCount(held)}` : 'down'),
  );
}

// renderHover marks the time under the pointer. In a crowded chart, it also shows each node's tally at that time.
function renderHover(chart, tallies) {
  const time = state.hoverTime;
  const renderTally = ({id}) => {
    const {held, up} = tallies.get(id);
    return el('text', {class: 'label', x: chart.x(time) + 6, y: chart.y(id) + 4}, up ? formatCount(held) : 'down');
  };
  return el(
    'g',
    {class: 'at'},
    renderTimeLine(chart, 'hover', time),
    renderAxisText(chart, 'label', chart.x(time), formatTime(time)),
    !chart.compact && chart.crowded && chart.nodes.map(renderTally),
  );
}

// renderResourceChart returns the resource chart for the last minutes of history. If named is false, the lanes have no
// names.
export function renderResourceChart(resources, minutes, history, {named = true} = {}) {
  const end = now();
  const begin = chartBegin(end, minutes);
  const axis = {begin, end, percent: time => Math.max(0, ((time - begin) / (end - begin)) * 100)};
  const narrow = innerWidth < 760;
  const moves = new Map(resources.map(resource => [resource.key, []]));
  for (const move of listPlacements(history, state.frozenAt || Infinity)) moves.get(move.key)?.push(move);
  const lanes = resources.map(resource => {
    const link = {href: resourceURL(resource), class: 'id', title: resource.key};
    return el(
      'div',
      {class: 'row'},
      named && el('a', link, renderMarker(toneOf(resource)), narrow ? resource.id : resource.key),
      renderResourceLane(resource, moves.get(resource.key), axis),
    );
  });
  const interval = chooseTickInterval(end - begin, narrow ? 2 : 6);
  const ticks = Array.from({length: 6}, (_, i) => (Math.ceil(begin / interval) + i) * interval)
    .filter(time => axis.percent(time) > 4 && axis.percent(time) < (narrow ? 78 : 91))
    .map(time =>
      el('span', {class: 'hour', style: {left: axis.percent(time) + '%'}}, formatTime(time, interval < minute)),
    );
  return el(
    'div',
    {class: 'lanes' + (named ? '' : ' alone')},
    lanes,
    el(
      'div',
      {class: 'row soft', 'aria-hidden': 'true'},
      named && el('span'),
      el('div', {class: 'track'}, ticks, el('span', {class: 'hour last'}, state.frozenAt ? formatTime(end) : 'now')),
    ),
  );
}

function renderResourceLane(resource, moves, {begin, end, percent}) {
  const place = (left, right) => ({left: left + '%', width: right - left + '%'});
  const segments = moves.map((move, i) => {
    const until = moves[i + 1]?.stoppedAt ?? end;
    if (until <= begin || !move.to) return null;
    const [left, right] = [percent(move.at), percent(until)];
    const hasGap = move.at > begin && move.gap != null;
    const unplanned = isUnplanned(move.event);
    const label = right - left > 8 && [hasGap && unplanned && el('b', {}, formatGap(move), ' gap, '), move.to];
    const shade = state.cluster.nodes.findIndex(node => node.id === move.to) % 3;
    const segment = el('span', {class: 'seg n' + shade, style: place(left, right)}, label);
    if (!hasGap) return segment;
    const route = `${move.from ?? 'no node'} to ${move.to}`;
    const title = `${route} at ${formatTime(move.at)}: down for ${formatGap(move)}`;
    return [segment, el('i', {class: 'cut' + (unplanned ? ' bad' : ''), style: {left: left + '%'}, title})];
  });
  const reason = `${describePhase(resource)}: ${resource.detail ?? resource.reason}`;
  return el(
    'div',
    {class: 'track'},
    segments,
    !resource.holder &&
      el('span', {class: 'seg none', style: place(percent(resource.since), 100), title: reason}, reason),
    resource.error && el('i', {class: 'ill', style: place(percent(resource.since), 100), title: resource.error}),
  );
}
