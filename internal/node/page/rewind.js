// The cluster at a past time, as the history tells it.
import {copyCluster, isDeparture, isHealthChange, listMoves, parseResource} from './model.js';

// rewindCluster returns a copy of cluster as it was at time. The history must contain all moves.
//
// It may begin long after the cluster did. So a node or a resource starts in the state that its first change has ended,
// or in the present one if nothing has changed. Its changes up to time are then replayed.
export function rewindCluster(cluster, time) {
  const past = copyCluster(cluster);
  const events = Map.groupBy(past.history, event => event.node);
  const moves = Map.groupBy(listMoves(past.history.filter(({type}) => type !== 'began')), move => move.key);
  past.nodes = past.nodes.map(node => rewindNode(node, events.get(node.id) ?? [], time));
  for (const key of new Set([...past.resources.keys(), ...moves.keys()])) {
    const present = past.resources.get(key) ?? parseResource({resource: key});
    const resource = rewindResource(present, moves.get(key) ?? [], time);
    if (resource) past.resources.set(key, resource);
    else past.resources.delete(key);
  }
  past.history = past.history.filter(event => event.at <= time);
  return past;
}

const isPresenceChange = event => event.type === 'joined' || isDeparture(event);
const isCordonChange = event => ['cordoned', 'drained', 'uncordoned'].includes(event.type);

function rewindNode(node, events, time) {
  const [presence, cordoning] = [events.find(isPresenceChange), events.find(isCordonChange)];
  let isGone = presence ? presence.type === 'joined' : node.state === 'gone';
  let cordon = cordoning ? (cordoning.type === 'uncordoned' ? {} : null) : node.cordon;
  for (const event of events.filter(({at}) => at <= time)) {
    if (isPresenceChange(event)) isGone = isDeparture(event);
    else if (event.type === 'uncordoned') cordon = null;
    else if (isCordonChange(event)) cordon = {reason: event.note, drain: event.type === 'drained'};
  }
  const state = isGone ? 'gone' : !cordon ? 'ready' : cordon.drain ? 'draining' : 'cordoned';
  return {...node, state, cordon, cordonedAt: null, draining: cordon?.drain};
}

// nameChange returns the type of a move's event or, for a put, its reason.
const nameChange = ({event}) => (event.type === 'put' ? event.note : event.type);

// rewindResource returns a resource as it was at time, or null if it didn't exist. moves are its own, oldest first.
function rewindResource(present, moves, time) {
  const past = describeBeginning(present, moves);
  for (const move of moves) {
    if (move.at <= time) replayMove(past, move);
    else if (move.stoppedAt <= time && !isHealthChange(move.event)) past.arrival = {to: null, at: move.stoppedAt};
  }
  if (!past.exists) return null;
  const {key, kind, id, weight} = present;
  const {to: holder = null, at, from, gap, gap_unknown, gap_is_upper_bound, epoch} = past.arrival;
  const since = at <= time ? at : 0;
  const arrival = {holder, from, gap, gap_unknown, gap_is_upper_bound, epoch, movedAt: since};
  const resource = {key, kind, id, weight, since, ...arrival};
  if (!holder && past.isPaused) return {...resource, phase: 'paused', state: 'paused', reason: 'paused'};
  if (!holder) return {...resource, phase: 'pending', state: 'pending', reason: 'waiting', detail: 'no node held it'};
  if (past.failure?.since <= time) return {...resource, ...past.failure, phase: 'troubled', state: 'troubled'};
  return {...resource, phase: 'running', state: 'running'};
}

// describeBeginning returns what was true of a resource before the first of its moves.
function describeBeginning(present, moves) {
  const findFirst = (...changes) => moves.find(move => changes.includes(nameChange(move)));
  const [pausing, health] = [findFirst('paused', 'resumed'), findFirst('trouble', 'recovered')];
  const placing = moves.find(move => !isHealthChange(move.event));
  let failure = !health && present.error && {error: present.error, since: present.since};
  if (health?.event.type === 'recovered') failure = {error: health.event.note, since: health.stoppedAt};
  return {
    exists: !placing || nameChange(placing) !== 'new',
    isPaused: pausing ? nameChange(pausing) === 'resumed' : present.phase === 'paused',
    arrival: placing ? {to: placing.from} : {...present, to: present.holder, at: present.movedAt},
    failure: failure || null,
  };
}

function replayMove(past, move) {
  const change = nameChange(move);
  if (change === 'trouble') past.failure = {error: move.event.note, since: move.at};
  if (['recovered', 'paused', 'removed'].includes(change)) past.failure = null;
  if (change === 'paused' || change === 'resumed') past.isPaused = change === 'paused';
  if (change === 'new' || change === 'removed') past.exists = change === 'new';
  if (!isHealthChange(move.event) && (move.to !== past.arrival.to || move.event.type !== 'put')) past.arrival = move;
}
