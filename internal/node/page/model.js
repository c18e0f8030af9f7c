// The page's model of a cluster: nodes, resources and history events, parsed from API responses.

// createCluster returns an empty model.
export function createCluster() {
  return {
    revision: '0',
    nodes: [],
    resources: new Map(), // by key; if groups is set, only the troubled and the unassigned ones
    groups: null, // in a very large cluster, counts by holder, kind and state, shaped like resources
    history: [], // events, oldest first
    historyBegan: 0,
    outage: null, // set while the node has no contact with etcd
    schedules: {}, // see refreshSchedules
  };
}

export function copyCluster(cluster) {
  return {
    ...cluster,
    nodes: cluster.nodes.map(node => ({...node})),
    resources: new Map([...cluster.resources].map(([key, resource]) => [key, {...resource}])),
    history: cluster.history.map(event => ({...event})),
  };
}

// Nodes

export const findNode = (cluster, id) => cluster.nodes.find(node => node.id === id);

// createGoneNode returns a placeholder for a node that appears only in the history.
export const createGoneNode = id => ({
  id,
  state: 'gone',
  zone: '',
  weight: 100,
  labels: {},
  kinds: [],
  held: 0,
  load: 0,
});

// applyNode adds or updates a node.
export function applyNode(cluster, update) {
  const index = cluster.nodes.findIndex(node => node.id === update.id);
  const old = cluster.nodes[index];
  // The API omits empty fields, which must not keep their old values.
  const cleared = {labels: {}, kinds: [], cordon: undefined, draining: undefined, capacity: undefined};
  const cordonedAt = update.cordon && Date.parse(update.cordon.since);
  const node = {...(old ?? createGoneNode(update.id)), ...cleared, ...update, cordonedAt};
  if (node.state === 'gone') Object.assign(node, {held: 0, load: 0});
  if (old) cluster.nodes[index] = node;
  else cluster.nodes.push(node);
}

// applyNodes applies the nodes of v1/cluster, which may list an ended term of a node beside its current one.
export function applyNodes(cluster, nodes) {
  const isLive = node => node.state !== 'gone';
  for (const node of nodes.toSorted((a, b) => isLive(a) - isLive(b))) applyNode(cluster, node);
}

export function sortNodes(cluster) {
  cluster.nodes.sort((a, b) => a.zone.localeCompare(b.zone) || a.id.localeCompare(b.id, 'en', {numeric: true}));
}

// recountNodes derives each node's held and load from the resources, if all resources are known.
export function recountNodes(cluster) {
  if (cluster.groups) return;
  const nodes = new Map(cluster.nodes.map(node => [node.id, Object.assign(node, {held: 0, load: 0})]));
  for (const resource of cluster.resources.values()) {
    const node = nodes.get(resource.holder);
    if (!node) continue;
    node.held++;
    node.load += resource.weight;
  }
}

const acceptsResources = node => node.state === 'ready' || node.state === 'ailing';

// computeShare returns the load that node would have if the cluster's load were divided exactly by weight.
export function computeShare(cluster, node) {
  if (!acceptsResources(node)) return 0;
  const nodes = cluster.nodes.filter(acceptsResources);
  const total = field => nodes.reduce((sum, other) => sum + other[field], 0);
  return (total('load') * node.weight) / total('weight');
}

// Resources

// parseResource converts one resource of v1/board.
export function parseResource(raw) {
  const slash = raw.resource.indexOf('/');
  const movedAt = Date.parse(raw.since) || 0;
  return {
    ...raw,
    key: raw.resource,
    kind: raw.resource.slice(0, slash),
    id: raw.resource.slice(slash + 1),
    weight: raw.weight ?? 1,
    gap: raw.gap_ms ?? null,
    holder: raw.reason ? null : (raw.holder ?? null),
    movedAt,
    since: Date.parse(raw.error_since) || movedAt,
  };
}

function parseGroup(raw) {
  const error = raw.ill ? raw.state : undefined;
  return {
    ...raw,
    key: [raw.holder, raw.kind, raw.phase, raw.state].join(' '),
    id: raw.state,
    weight: 1,
    holder: raw.reason ? null : (raw.holder ?? null),
    error,
    recorded_state: error,
  };
}

// applyBoard replaces the resources with those of a v1/board response.
export function applyBoard(cluster, board) {
  cluster.resources = new Map(board.resources.map(raw => [raw.resource, parseResource(raw)]));
  cluster.groups = board.counts?.map(parseGroup) ?? null;
  cluster.boardLoadedAt = Date.now();
}

// listResources returns all resources, or all groups in a very large cluster.
export const listResources = cluster => cluster.groups ?? [...cluster.resources.values()];

// countResources counts the resources in a list that may contain groups.
export const countResources = list => list.reduce((sum, resource) => sum + (resource.count ?? 1), 0);

// History

// parseEvent converts one entry of v1/history. Its moves may be only the first few of count.
export function parseEvent(raw) {
  const gap_is_upper_bound = ['died', 'lost', 'etcd_outage'].includes(raw.what); // as in Entry.HasBoundedGaps
  return {
    id: raw.id,
    at: Date.parse(raw.at),
    until: Date.parse(raw.until),
    type: raw.what,
    node: raw.node,
    note: raw.why,
    count: raw.count,
    outcome: {moved: 0, restarted: 0, unassigned: 0, stayed: 0, ...raw.outcome},
    gap: raw.gap_ms,
    unknownGaps: raw.unknown_gaps ?? 0,
    flows: raw.flows ?? [],
    moves: raw.moves.map(move => ({...parseMove(move), gap_is_upper_bound})),
  };
}

function parseMove(raw) {
  return {
    key: raw.resource,
    at: Date.parse(raw.at),
    from: raw.from ?? null,
    to: raw.to ?? null,
    gap: raw.gap_ms ?? null,
    gap_unknown: raw.gap_unknown,
    epoch: raw.epoch,
  };
}

export const parseHistory = response => response?.entries.map(parseEvent) ?? [];

// applyEvent adds an event to the history, or merges it into the event with the same ID.
export function applyEvent(cluster, raw) {
  const event = parseEvent(raw);
  const old = cluster.history.find(other => other.id === event.id);
  if (!old) {
    cluster.history.push(event);
    cluster.history.sort((a, b) => a.at - b.at);
    return;
  }
  const replaced = new Set(event.moves.map(move => move.key));
  Object.assign(old, event, {moves: [...old.moves.filter(move => !replaced.has(move.key)), ...event.moves]});
}

export const isNodeFailure = event => event.type === 'died' || event.type === 'lost';
export const isDeparture = event => isNodeFailure(event) || event.type === 'left';
export const isEtcdFailure = event => event.type === 'etcd_outage' || event.type === 'etcd_alarm';
export const isUnplanned = event => isNodeFailure(event) || isEtcdFailure(event) || event.type === 'trouble';

// isHealthChange reports whether an event's moves record a change of state rather than a change of holder.
export const isHealthChange = event => event.type === 'trouble' || event.type === 'recovered';

export const longestGap = event => event.gap?.most ?? 0;

// Revisions are decimal strings, because they can exceed the precision of a number.
export const compareRevisions = (a, b) => a.length - b.length || (a < b ? -1 : a > b ? 1 : 0);

// listMoves returns the moves of some events, in the order in which they happened. Each has its event, and the time at
// which its resource stopped on the previous holder.
export function listMoves(events) {
  const findStop = (move, event) => (move.gap_unknown ? Math.min(move.at, event.at) : move.at - (move.gap ?? 0));
  return events
    .flatMap(event => event.moves.map(move => ({...move, event, stoppedAt: findStop(move, event)})))
    .sort((a, b) => compareRevisions(a.epoch, b.epoch));
}

// listPlacements returns the changes of holder in some events, as they were known at time: a move that was under way
// then has no new holder.
export const listPlacements = (events, time) =>
  listMoves(events.filter(event => !isHealthChange(event)))
    .filter(move => move.stoppedAt <= time)
    .map(move => (move.at <= time ? move : {...move, to: null}));
