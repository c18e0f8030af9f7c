// The view of one resource: its state, placement, previous holders, messages and spec.
import {mayOperate, mayPause, readCached, served} from '../api.js';
import * as commands from '../commands.js';
import {
  describePhase,
  renderLoading,
  renderMarker,
  renderNodeLink,
  renderNote,
  renderSection,
  renderSignInLink,
  renderTable,
  renderTime,
  searchURL,
} from '../components.js';
import {describePastTime} from '../connection.js';
import {historyHours} from '../data.js';
import {el} from '../dom.js';
import {
  capitalize,
  formatAge,
  formatCount,
  formatDuration,
  formatGap,
  formatTime,
  pluralize,
  replaceUnderscores,
  second,
} from '../format.js';
import {isUnplanned, listPlacements, parseHistory, parseResource} from '../model.js';
import {toneOf} from '../search.js';
import {isRewound, live, now, outdatedSince, state} from '../state.js';
import {describePut} from '../summary.js';
import * as tail from '../tail.js';
import {renderResourceChart} from './charts.js';
import {renderDeliveries} from './deliveries.js';

export function renderResource(kind, id) {
  const key = `${kind}/${id}`;
  const path = `v1/resources/${encodeURIComponent(kind)}/${encodeURIComponent(id)}`;
  // Cached responses are refreshed when the resource moves or changes its state.
  const version = `${live.resources.get(key)?.epoch} ${live.resources.get(key)?.state}`;
  const details = readCached(live, path, 5 * second, version);
  const resource =
    state.cluster.resources.get(key) ?? (live.groups && details.value && parseDetails(key, details.value));
  if (!resource) return renderNotFound(key, id, live.groups && !details.error);

  const explanation = readCached(live, path + '/explain', 30 * second, version);
  const historyPath = `v1/history?since=${historyHours}h&moves=1000&resource=${encodeURIComponent(key)}`;
  const history = readCached(live, historyPath, 30 * second, version);
  const events = parseHistory(history.value).filter(event => event.at <= now());
  const isLive = !state.frozenAt;
  return el(
    'div',
    {class: 'page'},
    renderTitle(resource),
    resource.error && renderError(resource, !isRewound() && details.value?.status),
    resource.phase === 'unknown' && resource.detail && renderNote(capitalize(resource.detail), '.'),
    el(
      'div',
      {class: 'columns'},
      el(
        'div',
        {},
        isLive && resource.kind === 'webhook' && renderDeliveries(resource, path),
        isLive && renderMessages(resource),
        !isRewound() && renderPlacement(resource, explanation),
        renderSection('Holder history', history.value ? renderHolders(resource, events) : renderLoading(history)),
      ),
      el(
        'div',
        {},
        isLive && resource.holder && renderRate(resource),
        renderSection('Recent errors', history.value ? renderRecentErrors(events) : renderLoading(history)),
        !isRewound() && renderSpec(details),
      ),
    ),
  );
}

// parseDetails converts a v1/resources response. It is needed in very large clusters, whose board omits healthy
// resources.
function parseDetails(key, details) {
  const {pending, last_error} = details;
  return parseResource({
    ...details,
    resource: key,
    reason: pending?.reason,
    detail: pending?.detail,
    error: last_error,
  });
}

function renderNotFound(key, id, isLoading) {
  return el(
    'div',
    {class: 'headline'},
    el('h1', {}, isLoading ? `Loading ${key}…` : `Resource ${key} not found.`),
    el('p', {}, 'It may have been removed. ', el('a', {href: searchURL(id)}, `Search for “${id}”`), '.'),
  );
}

function renderTitle(resource) {
  const {kind, holder, since} = resource;
  const tone = toneOf(resource);
  return el(
    'div',
    {class: 'headline'},
    el('p', {class: 'crumb'}, el('a', {href: searchURL('kind:' + kind)}, kind)),
    el('h1', {class: 'id'}, resource.id),
    el(
      'p',
      {class: 'state ' + tone},
      describePastTime(),
      renderMarker(tone),
      el('b', {}, describePhase(resource)),
      holder && [' on ', renderNodeLink(holder)],
      since ? ` for ${formatDuration((outdatedSince() || now()) - since)}` : '',
      holder && resource.epoch && el('span', {class: 'soft'}, `, epoch ${resource.epoch}`),
    ),
    !state.frozenAt && el('div', {class: 'acts'}, renderOperations(resource)),
  );
}

// renderOperations returns a button for each operation, or its command if the user lacks the permission.
function renderOperations({key, phase, reason}) {
  const operations = [
    ['running', 'done'].includes(phase) && ['restart', 'Restart…', mayOperate()],
    phase === 'paused' && ['resumeResource', 'Resume', mayPause()],
    phase !== 'paused' && reason !== 'invalid' && ['pauseResource', 'Pause…', mayPause()], // a pause edits the spec
  ].filter(Boolean);
  const controls = operations.map(([action, label, isAllowed]) =>
    isAllowed ? el('button', {'data-do': action, 'data-r': key}, label) : el('code', {}, commands[action](key)),
  );
  return [controls, operations.some(([, , isAllowed]) => !isAllowed) && renderSignInLink()];
}

function renderError(resource, status) {
  return el(
    'section',
    {class: 'ail ' + toneOf(resource)},
    el('p', {}, capitalize(resource.error)),
    status && renderAttempts(status),
    !isRewound() && renderRemedy(resource),
  );
}

function renderAttempts(status) {
  const untilRetry = Date.parse(status.next_try) - now();
  return renderNote(
    `${pluralize(status.attempts ?? 1, 'failed attempt')} since ${formatTime(Date.parse(status.since))}`,
    untilRetry > 0 && `; next retry in ${formatDuration(untilRetry)}`,
  );
}

function renderRemedy(resource) {
  if (resource.state === 'invalid') return el('code', {}, commands.edit(resource.key)); // a retry can't help
  if (!mayOperate()) return el('code', {}, commands.retry(resource.key));
  return el('button', {'data-do': 'retry', 'data-r': resource.key}, 'Retry now');
}

// renderPlacement shows why the resource is where it is, and which other nodes could hold it.
function renderPlacement(resource, response) {
  const title = resource.holder ? `Why it is on ${resource.holder}` : 'Why it is unassigned';
  if (!response.value) return renderSection(title, renderLoading(response));
  const {why, nodes, target} = response.value;
  const rows = nodes
    .toSorted((a, b) => !!b.holds - !!a.holds || b.fits - a.fits)
    .map(node => renderCandidate(node, target));
  return renderSection(
    title,
    el('p', {}, capitalize(why), '.'),
    renderTable({label: 'eligibility of each node', columns: ['node', 'eligibility', 'other load', 'weight'], rows}),
  );
}

function renderCandidate(node, target) {
  const objections = node.against?.join('; ');
  let [className, sign, verdict] = ['', '○', node.node === target ? 'Next holder' : 'Eligible'];
  if (node.holds)
    [className, sign, verdict] = ['holds', '●', node.fits ? 'Holder' : `Holder; not eligible: ${objections}`];
  else if (!node.fits) [className, sign, verdict] = ['no', '×', capitalize(objections)];
  return el(
    'tr',
    {class: className},
    el('th', {scope: 'row'}, renderNodeLink(node.node)),
    el('td', {class: 'verdict'}, el('span', {class: 'sign', 'aria-hidden': 'true'}, sign), verdict),
    el('td', {}, formatCount(node.load), node.capacity != null && ` of ${formatCount(node.capacity)}`),
    el('td', {}, node.weight),
  );
}

// listHolds returns the periods in which a node held the resource, oldest first. Each is the move that began it, with
// the move's event and the period's end, which is null for the current holder.
function listHolds(events) {
  const holds = [];
  for (const move of listPlacements(events, state.frozenAt || Infinity)) {
    if (holds.length) holds.at(-1).end ??= move.stoppedAt;
    if (move.to) holds.push({...move, end: null});
  }
  return holds;
}

function renderHolders(resource, events) {
  const rows = listHolds(events).reverse().slice(0, 30).map(renderHold);
  if (!rows.length) return renderNote('No holder yet.');
  return [
    renderResourceChart([resource], historyHours * 60, events, {named: false}),
    renderTable({label: 'holder history', columns: ['since', 'holder', 'duration', 'downtime before', 'cause'], rows}),
  ];
}

function renderHold(hold) {
  const {at, end, to, event} = hold;
  let cause = event.node ? [renderNodeLink(event.node), ' ', event.type] : replaceUnderscores(event.type);
  if (event.type === 'put') cause = describePut(event);
  if (event.type === 'began') cause = 'unknown: before the history begins';
  return el(
    'tr',
    {class: isUnplanned(event) ? 'bad' : ''},
    el('td', {}, renderTime(at)),
    el('th', {scope: 'row'}, renderNodeLink(to)),
    el('td', {}, formatDuration((end ?? now()) - at)),
    el('td', {}, formatGap(hold)),
    el('td', {}, cause),
  );
}

function renderRecentErrors(events) {
  const errors = events
    .filter(event => event.type === 'trouble')
    .reverse()
    .slice(0, 10);
  const items = errors.map(error =>
    el('li', {}, el('span', {}, renderTime(error.at)), el('p', {}, capitalize(error.note ?? ''))),
  );
  if (!items.length) return renderNote(`None in the last ${historyHours} hours.`);
  return el('ol', {class: 'events brief'}, items);
}

// Indentation grows with the square of the depth, so a deeper spec is shown on one line.
const maxIndentedDepth = 16;
const isShallow = (value, depth) =>
  typeof value !== 'object' || !value || (depth > 0 && Object.values(value).every(v => isShallow(v, depth - 1)));

// renderSpec shows the spec, in which the API may have replaced secrets with xxxxx.
function renderSpec(details) {
  if (!details.value) return renderSection('Spec', renderLoading(details));
  const {spec, spec_error} = details.value;
  if (!spec) return renderSection('Spec', renderNote(capitalize(spec_error ?? '')));
  const parts = JSON.stringify(spec, null, isShallow(spec, maxIndentedDepth) ? 2 : 0)
    .split(/(xxxxx)/)
    .map(part => (part === 'xxxxx' ? el('mark', {title: 'masked secret; etcdctl shows the value'}, part) : part));
  return renderSection('Spec', el('pre', {tabindex: 0, role: 'region', 'aria-label': 'spec'}, parts));
}

const rateInterval = 2 * second;
const readRates = ({key, epoch}) =>
  readCached(live, `v1/rates?resource=${encodeURIComponent(key)}`, rateInterval, epoch);

// renderMessages shows the time of the last message and, on request, the messages as they arrive.
function renderMessages(resource) {
  const {value, error} = resource.holder ? readRates(resource) : {};
  const mayHaveMessages = value ? value.message_kinds?.includes(resource.kind) : error;
  if (!mayHaveMessages && !tail.events.length) return null;

  const lastMessage = Date.parse(value?.total.last_message);
  let summary = 'No message since this run started.';
  if (!resource.holder) summary = 'No node holds the resource.';
  else if (error) summary = `Last message unknown: ${error}.`;
  else if (lastMessage)
    summary = ['Last message ', formatAge(now() - lastMessage), ', at ', renderTime(lastMessage), '.'];

  const control =
    'tail' in served
      ? el('button', {'data-do': 'tail', 'data-r': resource.key}, tail.isOpen() ? 'Stop' : 'Show live messages')
      : [el('code', {}, commands.tail(resource.key)), renderSignInLink()];
  const items = tail.events.map(({id, at, notice, text}) =>
    el('li', {'data-key': id}, el('span', {class: 'soft'}, formatTime(at)), el(notice ? 'em' : 'code', {}, text)),
  );
  return el(
    'section',
    {class: 'messages', 'data-key': 'messages'},
    el('h2', {}, 'Messages'),
    el('p', {}, summary),
    el('div', {class: 'acts'}, control),
    items.length > 0 && el('ol', {tabindex: 0, 'aria-label': 'messages, newest first'}, items),
  );
}

// samples has the rates of one resource since its view was opened. Nodes store no past rates.
const samples = {key: '', rates: [], fetchedAt: 0};
const maxSamples = 90;

function renderRate(resource) {
  const unit = resource.kind === 'webhook' ? 'deliveries' : 'messages';
  const {value, fetchedAt} = readRates(resource);
  const rate = value?.total[unit];
  if (samples.key !== resource.key) Object.assign(samples, {key: resource.key, rates: [], fetchedAt: 0});
  if (rate == null) return null;
  if (fetchedAt !== samples.fetchedAt) {
    Object.assign(samples, {fetchedAt, rates: [...samples.rates, rate].slice(-maxSamples)});
  }
  const title = [`${capitalize(unit)} per second `, el('small', {}, rate.toFixed(rate < 10 ? 1 : 0))];
  return renderSection(title, samples.rates.length > 2 && renderSparkline(samples.rates));
}

function renderSparkline(rates) {
  const peak = Math.max(...rates);
  const top = Math.max(1, peak) * 1.15;
  const lines = rates.map((rate, i) => `L${(i / (rates.length - 1)) * 300} ${70 - (rate / top) * 66}`).join('');
  const label = `${rates.at(-1).toFixed(1)} per second now, at most ${peak.toFixed(1)} since this view was opened`;
  const attributes = {
    class: 'spark',
    viewBox: '0 0 300 70',
    preserveAspectRatio: 'none',
    role: 'img',
    'aria-label': label,
  };
  return [
    el('svg', attributes, el('path', {d: `M0 70${lines}L300 70Z`})),
    el(
      'p',
      {class: 'soft ends'},
      el('span', {}, `${formatDuration(rates.length * rateInterval)} ago`),
      el('span', {}, 'now'),
    ),
  ];
}
