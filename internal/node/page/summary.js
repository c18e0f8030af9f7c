// Sentences that describe history events, and the headline that summarizes the cluster.
import {put} from './commands.js';
import {renderMarker, renderNodeLink, renderResourceLink, searchURL} from './components.js';
import {historyHours} from './data.js';
import {el} from './dom.js';
import {
  capitalize,
  formatAge,
  formatCount,
  formatDowntime,
  formatTime,
  hour,
  isOrAre,
  pluralize,
  replaceUnderscores,
  wasOrWere,
} from './format.js';
import {countResources, findNode, isEtcdFailure, isNodeFailure, listResources, longestGap} from './model.js';
import {listTroubledSchedules, readSchedules} from './schedules.js';
import {failingQuery, isFailing, isUnassigned, toneOf} from './search.js';
import {isRewound, live, now, outdatedSince, state} from './state.js';

// describeFailoverTime returns the end of a sentence about a failover, such as " within 20 ms".
function describeFailoverTime(event) {
  if (event.unknownGaps) return ' after an unknown time';
  if (!event.gap) return '';
  if (longestGap(event) < 1) return ' immediately';
  return ` within ${formatDowntime(longestGap(event))}`;
}

// describeDowntime returns the end of a sentence about moves, such as ", down for at most 20 ms".
function describeDowntime(event) {
  if (event.unknownGaps) return ', down for an unknown time';
  if (!event.gap) return '';
  return `, down for ${longestGap(event) < 1 ? '' : 'at most '}${formatDowntime(longestGap(event))}`;
}

// describeOutcome says what has become of the resources of a node, such as "7 resources failed over within 20 ms; 3 did
// not start on another node". verb describes those that moved, and time follows those that run again.
function describeOutcome({outcome: {moved, restarted, unassigned}}, verb, time) {
  const parts = [
    [moved, verb + (restarted ? '' : time)],
    [restarted, 'restarted on the same node' + time],
    [unassigned, 'did not start on another node'],
  ];
  return parts
    .filter(([count]) => count)
    .map(([count, what], i) => `${i ? formatCount(count) : pluralize(count, 'resource')} ${what}`)
    .join('; ');
}

// describeRestarts returns the end of a sentence about an outage, such as ", and 2 of them restarted within 20 s".
function describeRestarts(event) {
  const {moved, restarted, unassigned} = event.outcome;
  const share = unassigned ? `${formatCount(moved + restarted)} of them ` : '';
  return moved || restarted ? `, and ${share}restarted${describeFailoverTime(event)}` : '';
}

const describeFailover = event => describeOutcome(event, 'failed over', describeFailoverTime(event));
const describeHandoff = event => describeOutcome(event, 'handed off', describeDowntime(event));
const describeFailure = event => (event.type === 'lost' ? 'was lost' : 'died');

// describePut returns what a put has done to its resources, such as "retried".
export const describePut = ({note}) =>
  ({new: 'created', changed: 'updated', unchanged: 'put again without a change'})[note] ?? note;

// describeEvent returns one sentence with the event's cause, the resources that it affected, and the longest gap.
export function describeEvent(event) {
  const count = Object.values(event.outcome).reduce((sum, n) => sum + n);
  const node = renderNodeLink(event.node);
  const resources = pluralize(count, 'resource');
  const subject = count === 1 && event.moves[0] ? renderResourceLink(event.moves[0].key) : resources;
  const downtime = describeDowntime(event);
  switch (event.type) {
    case 'began':
      return ['The history begins here, with ', resources, ' assigned.'];
    case 'died':
    case 'lost':
      return [node, ` ${describeFailure(event)}${count ? `: ${describeFailover(event)}` : '. It held no resources'}.`];
    case 'etcd_outage':
      return [
        event.until ? `etcd was unreachable for ${formatDowntime(event.until - event.at)}` : 'etcd is unreachable',
        count ? `: ${resources} stopped${describeRestarts(event)}.` : '.',
      ];
    case 'etcd_alarm':
      if (!event.until) return ['etcd rejects writes.'];
      return [`etcd rejected writes for ${formatDowntime(event.until - event.at)}.`];
    case 'left':
      return [node, count ? ` shut down gracefully: ${describeHandoff(event)}.` : ' shut down gracefully.'];
    case 'drained':
      if (findNode(live, event.node)?.state === 'draining' && findNode(state.cluster, event.node)?.held) {
        return [node, ` is draining: ${resources} handed off so far.`];
      }
      return [node, count ? ` was drained: ${describeHandoff(event)}.` : ' was drained.'];
    case 'joined':
      return [node, ' joined.'];
    case 'uncordoned':
      return [node, ' was uncordoned.'];
    case 'cordoned':
      return [node, ' was cordoned: it receives no new resources.'];
    case 'balanced':
      return [resources, ` moved${event.note ? ' ' + event.note : ''}${downtime}.`];
    case 'trouble':
      return [subject, ' became troubled.'];
    case 'recovered':
      return [subject, ' recovered.'];
    case 'put':
      return [subject, ` ${wasOrWere(count)} ${describePut(event)}.`];
    case 'claimed':
      return [subject, ` ${wasOrWere(count)} claimed${downtime || ' for the first time'}.`];
    case 'freed':
      return [subject, ` ${wasOrWere(count)} released.`];
    case 'removed':
      return [subject, ` ${wasOrWere(count)} removed.`];
  }
  return [event.node && node, ` ${replaceUnderscores(event.type)}: `, resources, '.'];
}

export const showsOutage = () => Boolean(state.cluster.outage) && !isRewound();

// renderOutage returns the headline that every view shows while the node has no contact with etcd.
export function renderOutage() {
  if (!showsOutage()) return null;
  const {since, stopped, detail} = state.cluster.outage;
  const consequence = stopped ? ': this node has stopped all its resources' : '';
  return el(
    'div',
    {class: 'headline', role: 'alert'},
    el('h1', {}, `No contact with etcd since ${formatTime(Date.parse(since))}${consequence}.`),
    el('p', {class: 'silent'}, renderMarker('trouble'), capitalize(detail), '. The last known holders are shown.'),
  );
}

// renderHeadline returns the health of the cluster and its latest failure, for the board and the timeline.
export function renderHeadline() {
  if (showsOutage()) return null;
  const resources = listResources(state.cluster);
  const pastTime = isRewound() ? state.frozenAt : outdatedSince();
  return el(
    'div',
    {class: 'headline'},
    el('h1', {'aria-live': 'polite'}, describeHealth(resources, pastTime), describeTroubledSchedules()),
    el(
      'p',
      {},
      describeLastFailure() ??
        (countResources(resources) ? describeQuietPeriod() : ['Create one: ', el('code', {}, put())]),
    ),
    !pastTime && renderUnknownSchedules(),
  );
}

function describeTroubledSchedules() {
  const {length} = listTroubledSchedules();
  const link = el('a', {href: '#/schedules'}, pluralize(length, 'schedule'));
  return length > 0 && [' ', link, ` ${isOrAre(length)} troubled.`];
}

// renderUnknownSchedules returns a warning if there is no current report of the schedules.
export function renderUnknownSchedules() {
  const {error} = readSchedules();
  if (!error) return null;
  return el('p', {class: 'silent'}, renderMarker('trouble'), `The state of the schedules is unknown: ${error}.`);
}

// describeHealth counts the unassigned and the troubled resources. pastTime is 0 if the counts are current.
function describeHealth(resources, pastTime) {
  const total = countResources(resources);
  const unassigned = countResources(resources.filter(isUnassigned));
  const troubled = countResources(resources.filter(isFailing));
  const active = total - countResources(resources.filter(resource => toneOf(resource) === 'paused'));
  const verb = pastTime ? wasOrWere : isOrAre;
  const renderCount = (count, query) => el('a', {href: searchURL(query)}, formatCount(count));

  let assignment = 'there are no resources yet';
  if (unassigned) {
    assignment = [
      renderCount(unassigned, 'state:nobody'),
      ` of ${pluralize(total, 'resource')} ${verb(unassigned)} unassigned`,
    ];
  } else if (total) {
    assignment = `${active > 1 ? 'all ' : ''}${pluralize(active, 'resource')} ${verb(active)} assigned`;
  }
  return [
    pastTime ? `At ${formatTime(pastTime)}, ` : '',
    pastTime || unassigned ? assignment : capitalize(assignment),
    troubled > 0 && [', ', renderCount(troubled, failingQuery), ` ${verb(troubled)} troubled`],
    '.',
  ];
}

// describeLastFailure describes the latest failure of a node or of etcd. It returns null if the history has neither.
function describeLastFailure() {
  const {history} = state.cluster;
  const failure = history.findLast(isNodeFailure);
  const outage = history.findLast(isEtcdFailure);
  if (outage && (!failure || outage.at >= failure.at)) return [`At ${formatTime(outage.at)}, `, describeEvent(outage)];
  if (!failure) return null;
  // At a past time, an age would be read as from now, and the outcome may lie in that time's future.
  if (isRewound()) return [renderNodeLink(failure.node), ` ${describeFailure(failure)} at ${formatTime(failure.at)}.`];
  const rejoin = history.find(event => event.at > failure.at && event.node === failure.node && event.type === 'joined');
  return [
    renderNodeLink(failure.node),
    ` ${describeFailure(failure)} ${formatAge(now() - failure.at)}: `,
    failure.count ? `${describeFailover(failure)}. ` : 'it held no resources. ',
    rejoin ? `It rejoined at ${formatTime(rejoin.at)}.` : 'It has not rejoined yet.',
  ];
}

function describeQuietPeriod() {
  const began = state.cluster.historyBegan;
  if (!began || isRewound()) return '';
  if (began < now() - historyHours * hour) return `No node has failed in the last ${historyHours} hours.`;
  return `No node has failed since ${formatTime(began)}, when the history begins.`;
}
