// The board: a column of resources for each node, and a list of the resources that need attention.
import {
  describeNodeState,
  renderMarker,
  renderNodeLink,
  renderNote,
  resourceURL,
  searchURL,
  viewURL,
} from '../components.js';
import {el} from '../dom.js';
import {
  capitalize,
  formatCount,
  formatDuration,
  formatElapsed,
  formatGap,
  minute,
  pluralize,
  replaceUnderscores,
  second,
} from '../format.js';
import {computeShare, countResources, isDeparture, listResources} from '../model.js';
import {listTroubledSchedules} from '../schedules.js';
import {compileQuery, failingQuery, isFailing, isUnassigned, toneLabels, toneOf, toneQueries} from '../search.js';
import {now, state} from '../state.js';
import {renderHeadline, showsOutage} from '../summary.js';
import {renderNodeChart} from './charts.js';

const recent = 15 * minute; // for how long the board shows a node that is gone, or where a resource came from

// Up to these sizes, each resource is a labelled cell. Larger clusters are drawn by grid.js.
const maxLabelledResources = 60;
const maxLabelledNodes = 6;
const maxFreeSlots = 12;

// advice has a suggestion for each reason for which a resource can be unassigned.
const advice = {
  paused: 'No action is needed.',
  requires: 'Start a node with these labels, or relax the spec’s “requires”.',
  capacity: 'Add a node, or raise --capacity.',
  no_node: 'Uncordon a node.',
  kind: 'Start a node that handles this kind, or fix the kind’s name.',
  invalid: 'Fix the spec: drm validate shows the error.',
};

const findDeparture = node => state.cluster.history.findLast(event => event.node === node.id && isDeparture(event));

export function renderBoard() {
  const {cluster} = state;
  const nodes = cluster.nodes.filter(node => node.state !== 'gone' || now() - (findDeparture(node)?.at ?? 0) < recent);
  const resources = listResources(cluster);
  const layout = {
    labelled: !cluster.groups && cluster.resources.size <= maxLabelledResources && nodes.length <= maxLabelledNodes,
    height: Math.max(1, ...nodes.map(node => Math.max(node.load, node.capacity <= maxFreeSlots ? node.capacity : 0))),
    hasZones: nodes.some(node => node.zone),
    byHolder: Map.groupBy(resources, resource => resource.holder),
    matches: compileQuery(state.query),
  };
  const zones = [...Map.groupBy(nodes, node => node.zone)];
  return el(
    'div',
    {},
    renderHeadline(),
    renderLegend(resources, layout),
    el(
      'div',
      {class: 'board' + (layout.labelled ? '' : ' many')},
      el(
        'div',
        {class: 'zones'},
        zones.map(([zone, members]) => renderZone(zone, members, layout)),
      ),
      !showsOutage() && renderProblems([...cluster.resources.values()]),
    ),
    el(
      'section',
      {class: 'strip'},
      el('h2', {}, 'Last hour ', el('a', {href: '#/timeline'}, 'open the timeline')),
      renderNodeChart(60, {compact: true}),
    ),
  );
}

function renderLegend(resources, {labelled, matches}) {
  const {query} = state;
  const byTone = Map.groupBy(resources, toneOf);
  const renderTotal = members => el('b', {}, formatCount(countResources(members)));
  const tones = Object.entries(toneLabels)
    .filter(([tone]) => byTone.has(tone))
    .map(([tone, label]) => {
      const link = el(
        'a',
        {href: searchURL(toneQueries[tone])},
        renderMarker(tone),
        label,
        ' ',
        renderTotal(byTone.get(tone)),
      );
      return el('li', {}, link);
    });
  const kinds = [...Map.groupBy(resources, resource => resource.kind)].map(([kind, members]) => {
    const attributes = {
      'data-do': 'filter',
      'data-q': 'kind:' + kind,
      'aria-pressed': String(query === 'kind:' + kind),
    };
    return el('li', {}, el('button', attributes, kind, ' ', renderTotal(members)));
  });
  const matchCount = query && pluralize(countResources(resources.filter(matches)), 'match', 'matches');
  return el(
    'div',
    {class: 'legend' + (labelled ? '' : ' many')},
    el(
      'ul',
      {'aria-label': 'legend'},
      tones,
      !labelled && el('li', {class: 'soft'}, el('i', {class: 'tickmark', 'aria-hidden': 'true'}), 'share by weight'),
    ),
    el(
      'ul',
      {'aria-label': 'filter by kind'},
      query && el('li', {}, el('a', {href: searchURL(query)}, `List ${matchCount}`)),
      kinds,
    ),
  );
}

function renderZone(zone, nodes, layout) {
  const title = zone || (layout.hasZones ? 'no zone' : 'nodes');
  const held = nodes.reduce((sum, node) => sum + node.held, 0);
  return el(
    'section',
    {class: 'zone', 'data-key': 'zone ' + zone, style: {'--n': nodes.length}},
    el('h2', {}, el('span', {}, title), el('small', {}, formatCount(held))),
    el(
      'div',
      {class: 'nodes'},
      nodes.map(node => renderColumn(node, layout)),
    ),
  );
}

function renderColumn(node, layout) {
  const resources = layout.byHolder.get(node.id) ?? [];
  const share = computeShare(state.cluster, node);
  const troubled = countResources(resources.filter(resource => resource.error));
  const title = `${pluralize(node.held, 'resource')}, load ${formatCount(node.load)}, weight ${node.weight}`;
  return el(
    'article',
    {class: 'node ' + node.state, 'data-key': node.id, 'aria-label': `node ${node.id}`},
    el(
      'header',
      {},
      el('h3', {}, renderNodeLink(node.id)),
      el(
        'a',
        {class: 'load', href: searchURL('node:' + node.id), title},
        layout.labelled && el('small', {}, 'load '),
        formatCount(node.load),
      ),
      el('p', {}, describeColumn(node, share, troubled, layout.labelled)),
    ),
    layout.labelled ? renderCells(node, resources, layout) : renderGridCanvas(node, share, troubled),
  );
}

// describeColumn returns the most notable fact about a node, for the line below its name.
function describeColumn(node, share, troubled, labelled) {
  if (node.state === 'gone') {
    const departure = findDeparture(node);
    return departure ? `gone for ${formatElapsed(now() - departure.at)}` : 'gone';
  }
  if (node.state !== 'ready') return describeNodeState(node);
  if (labelled) return `weight ${node.weight}, share ${share.toFixed(1)}`;
  if (node.weight !== 100) return `weight ${node.weight}`;
  if (node.capacity) return `${formatCount(node.capacity - node.load)} free`;
  return troubled ? `${troubled} troubled` : '';
}

function renderCells(node, resources, {height, matches}) {
  const free = node.capacity && node.state === 'ready' ? node.capacity - node.load : 0;
  const emptyText = node.state === 'gone' ? 'Not running.' : 'No resources.';
  return el(
    'div',
    {class: 'stack' + (height > 9 ? ' dense' : ''), style: {'--most': height}},
    resources.map(resource => renderCell(resource, matches(resource))),
    Array.from({length: Math.min(maxFreeSlots, Math.max(0, free))}, () => el('i', {class: 'room'}, 'free slot')),
    !resources.length && el('p', {class: 'empty'}, emptyText),
  );
}

function renderCell(resource, isMatch) {
  const {id, from, weight} = resource;
  const tone = toneOf(resource);
  const gap = formatGap(resource);
  const movedRecently = from && gap && now() - resource.movedAt < recent;
  const attributes = {
    class: `cell ${tone}${isMatch ? '' : ' dim'}`,
    href: resourceURL(resource),
    title: id.length > 20 && id,
    'data-key': resource.key,
    'data-at': resource.holder,
    style: {'--w': Math.min(weight, 6)},
  };
  const status = resource.error
    ? `${replaceUnderscores(resource.state)} for ${formatDuration(now() - resource.since)}`
    : resource.kind;
  return el(
    'a',
    attributes,
    el('b', {}, renderMarker(tone), id),
    el('span', {}, status),
    movedRecently && el('small', {title: `moved from ${from}; downtime: ${gap}`}, `from ${from}, gap ${gap}`),
    weight > 1 && el('small', {}, `weight ${weight}`),
  );
}

// renderGridCanvas returns the canvas on which grid.js paints a node's resources.
function renderGridCanvas(node, share, troubled) {
  const label =
    `${node.id}: ${pluralize(node.held, 'resource')}, ${troubled} troubled. ` +
    'Arrow keys select a resource, Enter opens it.';
  return el(
    'button',
    {class: 'field', 'data-do': 'open-cell', 'data-node': node.id, 'aria-label': label},
    el('canvas', {'data-node': node.id, 'data-share': Math.round(share)}),
  );
}

// renderProblems lists the unassigned and the troubled resources by cause, so that 25 connections to a host that is
// down appear as one problem. Troubled schedules follow them.
function renderProblems(resources) {
  const unassigned = resources.filter(resource => isUnassigned(resource) && now() - resource.since > second);
  const troubled = resources.filter(isFailing);
  const unassignedItems = groupByCause(unassigned, resource => resource.detail ?? resource.reason).map(
    ([cause, members]) => renderProblem(members, cause, advice[members[0].reason], 'state:nobody'),
  );
  const troubledItems = groupByCause(troubled, resource => resource.error).map(([cause, members]) => {
    const duration = formatDuration(now() - Math.min(...members.map(resource => resource.since)));
    const longestWord = cause.split(' ').sort((a, b) => b.length - a.length)[0];
    const hint = `${replaceUnderscores(members[0].state)} for ${duration}`;
    return renderProblem(members, cause, hint, `${failingQuery} ${longestWord}`);
  });
  const schedules = listTroubledSchedules();
  const scheduleItems = schedules.slice(0, 8).map(({name, reason}) => {
    const link = el('a', {href: viewURL('schedule', name)}, renderMarker('trouble'), `schedule/${name}`);
    return el('li', {}, link, el('p', {}, capitalize(reason) + '.'));
  });
  const renderList = (title, total, items) =>
    el(
      'div',
      {},
      el('h2', {}, title, ' ', el('small', {}, formatCount(total))),
      total ? el('ul', {}, items) : renderNote('None.'),
    );
  return el(
    'aside',
    {class: 'todo', 'aria-label': 'needs attention'},
    renderList('Unassigned', unassigned.length, unassignedItems),
    renderList('Troubled', troubled.length + schedules.length, [troubledItems, scheduleItems]),
  );
}

// groupByCause returns the eight most common causes, each with its resources.
function groupByCause(resources, causeOf) {
  return [...Map.groupBy(resources, causeOf)].sort((a, b) => b[1].length - a[1].length).slice(0, 8);
}

function renderProblem(resources, cause, hint, query) {
  const [first] = resources;
  const href = resources.length > 1 ? searchURL(query) : resourceURL(first);
  const noun = resources.every(({kind}) => kind === first.kind) ? first.kind : 'resource';
  const name = resources.length > 1 ? pluralize(resources.length, noun) : first.key;
  return el(
    'li',
    {class: toneOf(first)},
    el('a', {href}, renderMarker(toneOf(first)), name),
    el('p', {}, capitalize(cause) + '.'),
    hint && renderNote(hint),
  );
}

const cellPositions = new Map(); // by resource key, as of the previous render

// animateMovedCells slides each cell whose holder has changed from its previous position to its new one.
export function animateMovedCells() {
  const reducedMotion = matchMedia('(prefers-reduced-motion: reduce)').matches;
  for (const cell of document.querySelectorAll('.cell[data-at]')) {
    const box = cell.getBoundingClientRect();
    const previous = cellPositions.get(cell.dataset.key);
    const current = {holder: cell.dataset.at, x: box.x + scrollX, y: box.y + scrollY};
    if (previous && previous.holder !== current.holder && !reducedMotion) {
      const start = {transform: `translate(${previous.x - current.x}px, ${previous.y - current.y}px)`, zIndex: 2};
      cell.animate([start, {transform: 'none', zIndex: 2}], {duration: 700, easing: 'cubic-bezier(.3,0,.1,1)'});
    }
    cellPositions.set(cell.dataset.key, current);
  }
}
