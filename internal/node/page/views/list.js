// The list: search results as a table.
import {readCached} from '../api.js';
import {
  abridgeReasons,
  describePhase,
  renderLoading,
  renderMarker,
  renderNodeLink,
  renderNote,
  renderResourceLink,
  renderTable,
  searchURL,
} from '../components.js';
import {describePastTime} from '../connection.js';
import {el} from '../dom.js';
import {formatCount, formatDuration, isOrAre, pluralize, second} from '../format.js';
import {countResources, parseResource} from '../model.js';
import {compareSeverity, compileQuery, findUnknownStates, toneOf} from '../search.js';
import {live, now, outdatedSince, state} from '../state.js';

export const searchDebounce = 400; // milliseconds without typing before a search is sent to the node
export const pageSize = 500; // rows that "Show more" adds

// searchResources returns {resources, total}, with the most urgent resources first. In a very large cluster only the
// node knows all resources. Until the node has responded, the result also has pending, the readCached response.
export function searchResources(query) {
  if (!live.groups || !query) {
    const resources = [...state.cluster.resources.values()].filter(compileQuery(query)).sort(compareSeverity);
    return {resources, total: resources.length};
  }
  const isTyping = Date.now() < state.queryTypedAt + searchDebounce;
  const response = isTyping ? {} : readCached(live, `v1/board?q=${encodeURIComponent(query)}`, 5 * second);
  if (!response.value) return {resources: [], total: 0, pending: response};
  const resources = response.value.resources.map(parseResource).sort(compareSeverity);
  return {resources, total: response.value.matches ?? resources.length};
}

export function renderList() {
  const {query, listLimit} = state;
  const {resources, total, pending} = searchResources(query);
  const remaining = resources.length - listLimit;
  return el(
    'div',
    {},
    el(
      'div',
      {class: 'headline'},
      el('h1', {}, pending ? ['Searching for ', el('q', {}, query)] : [describePastTime(), describeResults(total)]),
      findUnknownStates(query).map(renderUnknownState),
      renderSearchHint(),
    ),
    pending ? renderLoading(pending) : renderResults(resources.slice(0, listLimit)),
    remaining > 0 && el('button', {'data-do': 'more'}, `Show ${Math.min(pageSize, remaining)} more`),
  );
}

function describeResults(total) {
  const {query, cluster} = state;
  if (query) return [`${pluralize(total, 'resource matches', 'resources match')} `, el('q', {}, query)];
  if (!cluster.groups) return `${pluralize(total, 'resource')}, problems first`;
  const all = pluralize(countResources(cluster.groups), 'resource');
  return `${formatCount(total)} of ${all} ${isOrAre(total)} troubled or unassigned`;
}

function renderUnknownState(word) {
  return el(
    'p',
    {class: 'warn', role: 'status'},
    `Unknown state “${word}”: no resource has it. `,
    'The phases are pending, paused, running, troubled and done.',
  );
}

function renderSearchHint() {
  const node = state.cluster.nodes[0]?.id ?? 'a';
  const examples = ['state:troubled', 'state:pending', 'state:paused', 'kind:webhook', 'node:' + node];
  const links = examples.map((query, i) => [i ? ', ' : '', el('a', {class: 'id', href: searchURL(query)}, query)]);
  return renderNote('Search for any word of a row, or by ', links, '. Enter opens the first result.');
}

function renderResults(resources) {
  if (resources.length) {
    const rows = abridgeReasons(resources).map((reason, i) => renderRow(resources[i], reason));
    return renderTable({columns: ['resource', 'phase', 'holder', 'since', 'reason'], rows});
  }
  if (state.cluster.groups && !state.query) return el('p', {}, 'Search to see other resources.');
  return el('p', {}, 'No matches. Each word must occur in the name, phase, holder or reason.');
}

function renderRow(resource, reason) {
  return el(
    'tr',
    {'data-key': resource.key},
    el('th', {scope: 'row'}, renderResourceLink(resource.key)),
    el('td', {}, renderMarker(toneOf(resource)), describePhase(resource)),
    el('td', {}, resource.holder ? renderNodeLink(resource.holder) : '–'),
    el('td', {}, resource.since > 0 && formatDuration((outdatedSince() || now()) - resource.since)),
    el('td', {class: 'soft'}, reason),
  );
}
