// The view of one node: its resources, events and settings, and the progress of a drain.
import {mayOperate} from '../api.js';
import * as commands from '../commands.js';
import {
  describeNodeState,
  describePhase,
  renderMarker,
  renderNodeLink,
  renderNote,
  renderResourceLink,
  renderSection,
  renderSignInLink,
  renderTable,
  renderTime,
  searchURL,
  viewURL,
} from '../components.js';
import {el} from '../dom.js';
import {formatCount, formatDowntime, formatDuration, formatGap, formatTime, isOrAre, pluralize} from '../format.js';
import {computeShare, findNode, isUnplanned, longestGap} from '../model.js';
import {compareSeverity, isUnassigned, toneOf} from '../search.js';
import {isRewound, now, state} from '../state.js';
import {describeEvent} from '../summary.js';
import {renderNodeChart} from './charts.js';

const maxResources = 50;
const maxEvents = 8;

export function renderNode(id) {
  const node = findNode(state.cluster, id);
  if (!node) return renderNotFound(id);
  return el(
    'div',
    {class: 'page'},
    renderTitle(node),
    node.state !== 'gone' && node.cordon?.drain && renderDrain(node),
    el(
      'div',
      {class: 'columns'},
      renderResources(node),
      el('div', {}, renderEvents(node), node.address && renderDetails(node)),
    ),
    renderSection('Last hour', renderNodeChart(60, {compact: true})),
  );
}

function renderNotFound(id) {
  const links = state.cluster.nodes.map((node, i) => [i ? ', ' : '', renderNodeLink(node.id)]);
  return el(
    'div',
    {class: 'headline'},
    el('h1', {}, `Node ${id} not found.`),
    el('p', {}, 'The nodes are ', links, '.'),
  );
}

function renderTitle(node) {
  const isGone = node.state === 'gone';
  return el(
    'div',
    {class: 'headline'},
    el('p', {class: 'crumb'}, el('a', {href: '#/board'}, node.zone ? 'zone ' + node.zone : 'board')),
    el('h1', {class: 'id'}, node.id),
    el(
      'p',
      {class: 'state'},
      el('b', {}, isGone ? 'gone' : describeNodeState(node)),
      node.cordon && node.cordonedAt ? `, since ${formatTime(node.cordonedAt)}` : '',
      `. Holds ${pluralize(node.held, 'resource')}.`,
      node.state === 'ready' && describeLoad(node),
    ),
    !isGone && !isRewound() && el('div', {class: 'acts'}, renderActions(node)),
  );
}

function describeLoad(node) {
  const share = computeShare(state.cluster, node);
  const free = node.capacity == null ? '' : `, free capacity ${formatCount(node.capacity - node.load)}`;
  return ` Load ${formatCount(node.load)}, share by weight ${share.toFixed(share < 60 ? 1 : 0)}${free}.`;
}

// renderActions returns buttons, or the equivalent commands if the user lacks the operate permission.
function renderActions(node) {
  const labels = node.cordon
    ? {uncordon: node.cordon.drain && node.held ? 'Stop draining' : 'Uncordon'}
    : {drain: 'Drain…', cordon: 'Cordon…'};
  if (!mayOperate()) {
    return [Object.keys(labels).map(action => el('code', {}, commands[action](node.id))), renderSignInLink()];
  }
  return Object.entries(labels).map(([action, label]) =>
    el('button', {'data-do': action, 'data-node': node.id, class: action === 'drain' ? 'careful' : ''}, label),
  );
}

function renderDrain(node) {
  const {history, resources} = state.cluster;
  const event = history.findLast(({type, node: id}) => type === 'drained' && id === node.id);
  const flows = event?.flows.filter(flow => flow.from === node.id && flow.to) ?? [];
  const total = flows.reduce((sum, flow) => sum + flow.count, node.held);
  const unassigned = event?.moves.filter(({key}) => resources.has(key) && isUnassigned(resources.get(key))).length;
  const isDone = !node.held && !unassigned && node.draining;

  let title = 'Empty. Waiting for the node to confirm the drain.';
  if (node.held) title = `${formatCount(node.held)} of ${formatCount(total)} remaining`;
  else if (unassigned)
    title = `Empty, but ${pluralize(unassigned, 'resource')} ${isOrAre(unassigned)} still unassigned.`;
  else if (isDone) title = 'Drained. Safe to shut down.';

  const renderBar = (attributes, count, label) =>
    el('span', {...attributes, style: {'flex-grow': count}}, el('b', {}, formatCount(count)), label);
  return el(
    'section',
    {class: 'drain', 'aria-live': 'polite'},
    el('h2', {}, title),
    total > 0 &&
      el(
        'div',
        {class: 'progress'},
        node.held > 0 && renderBar({class: 'here'}, node.held, 'remaining'),
        flows.map(flow => renderBar({'data-key': flow.to}, flow.count, flow.to)),
      ),
    isDone
      ? renderNote('The node keeps running and receives no resources until you uncordon it, even after a restart.')
      : renderNote(
          'Each resource stops here before it starts on another node. ',
          'Resources that no other node can take keep running here.',
          event?.gap && ` Longest downtime so far: ${formatDowntime(longestGap(event))}.`,
        ),
  );
}

function renderResources(node) {
  const {groups, resources} = state.cluster;
  const held = groups ? [] : [...resources.values()].filter(resource => resource.holder === node.id);
  const rows = held.sort(compareSeverity).slice(0, maxResources).map(renderRow);
  const columns = ['resource', 'phase', 'held for', 'moved from'];
  return renderSection(
    ['Resources ', el('small', {}, formatCount(node.held))],
    rows.length ? renderTable({label: 'resources', columns, rows}) : !node.held && renderNote('None.'),
    node.held > rows.length &&
      el('p', {}, el('a', {href: searchURL('node:' + node.id)}, `Show all ${formatCount(node.held)}`)),
  );
}

function renderRow(resource) {
  const {key, movedAt, from} = resource;
  const gap = formatGap(resource);
  return el(
    'tr',
    {'data-key': key},
    el('th', {scope: 'row'}, renderResourceLink(key)),
    el('td', {}, renderMarker(toneOf(resource)), describePhase(resource)),
    el('td', {}, movedAt ? formatDuration(now() - movedAt) : ''),
    el('td', {}, from, from && gap ? `, gap ${gap}` : ''),
  );
}

function renderEvents(node) {
  const events = state.cluster.history
    .filter(event => event.node === node.id)
    .reverse()
    .slice(0, maxEvents);
  const items = events.map(event =>
    el(
      'li',
      {class: isUnplanned(event) ? 'bad' : ''},
      el('a', {class: 'when', href: viewURL('timeline', event.id)}, renderTime(event.at)),
      el('p', {}, describeEvent(event)),
    ),
  );
  return renderSection('Events', el('ol', {class: 'events brief'}, items));
}

function renderDetails(node) {
  const details = {
    address: node.address,
    version: node.version,
    weight: node.weight,
    capacity: node.capacity ?? 'no limit',
    ttl: node.ttl,
    labels: Object.entries(node.labels)
      .map(pair => pair.join('='))
      .join(', '),
    kinds: node.kinds.join(', '),
  };
  const items = Object.entries(details)
    .filter(([, value]) => value)
    .map(([name, value]) => [el('dt', {}, name), el('dd', {class: 'id'}, value)]);
  return renderSection('Details', el('dl', {class: 'facts'}, items));
}
