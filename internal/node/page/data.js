// Keeps the model of the cluster up to date: loads it, follows the stream of changes, reconnects, and fails over to
// another node's page.
import {Refusal, request, root, served} from './api.js';
import {minute, second} from './format.js';
import {
  applyBoard,
  applyEvent,
  applyNode,
  applyNodes,
  compareRevisions,
  createCluster,
  createGoneNode,
  findNode,
  parseHistory,
  parseResource,
  sortNodes,
} from './model.js';

export const historyHours = 6;

const streamTimeout = 12 * second; // the node sends a heartbeat every 5 s
const hiddenTimeout = minute; // a hidden tab then closes its stream: browsers allow only six connections per host
const pollInterval = 2 * second;
const groupsInterval = 5 * second;
const refusalInterval = 5 * second;
const failoverDelay = 2 * second;
const probeTimeout = 2 * second;
const maxProbedNodes = 20; // as many as the Content-Security-Policy allows

// watchCluster returns a model that updates itself, and calls onChange after each update.
export function watchCluster(onChange) {
  const cluster = {
    ...createCluster(),
    onChange,
    self: served.node, // the ID of the node that serves the data
    alarm: '', // the name of the alarm that etcd has raised
    loaded: false,
    lastContact: 0,
    failingSince: 0,
    failure: '', // why the connection is failing
    refusedAt: 0, // the time of the last attempt since the node has refused the user; 0 while it admits them
    standby: null, // another node that responds while the connection is failing
  };
  loadCluster(cluster);
  setInterval(() => checkConnection(cluster), second);
  document.addEventListener('visibilitychange', () => checkConnection(cluster));
  return cluster;
}

// staleSince returns the time since which the model has received no updates, or 0 if the model is current.
export function staleSince(cluster) {
  const isStale = cluster.failingSince || (cluster.loaded && Date.now() - cluster.lastContact > streamTimeout);
  return isStale ? cluster.lastContact || cluster.failingSince : 0;
}

// loadAllMoves completes the history, which initially has only the first moves of each event.
export async function loadAllMoves(cluster) {
  if (!cluster.history.some(event => event.moves.length < event.count)) return;
  const {entries} = await request(`v1/history?since=${historyHours}h&moves=1000000`);
  for (const entry of entries) applyEvent(cluster, entry);
}

async function loadCluster(cluster) {
  closeStream(cluster);
  cluster.loading = true;
  try {
    const [info, board, history] = await Promise.all([
      request('v1/cluster'),
      request('v1/board'),
      request(`v1/history?since=${historyHours}h`).catch(() => null),
    ]);
    cluster.nodes = [];
    cluster.self = info.self; // a load balancer may have chosen another node
    applyNodes(cluster, info.nodes);
    cluster.isDirect ||= info.nodes.some(servesDirectly);
    cluster.history = parseHistory(history);
    cluster.historyBegan = history ? Date.parse(history.began) : 0;
    cluster.outage = info.stale ?? board.stale ?? null;
    cluster.alarm = board.alarm ?? '';
    for (const event of cluster.history) {
      if (event.node && !findNode(cluster, event.node)) cluster.nodes.push(createGoneNode(event.node));
    }
    sortNodes(cluster);
    applyBoard(cluster, board);
    // Stream from the oldest response's revision, so that no change between the responses is missed.
    const revisions = [info, board, history].filter(Boolean).map(response => response.revision);
    cluster.revision = revisions.sort(compareRevisions)[0];
    cluster.loaded = true;
    recordContact(cluster);
    if (!cluster.outage) openStream(cluster);
  } catch (error) {
    recordFailure(cluster, error);
  }
  cluster.loading = false;
  cluster.onChange();
}

// streamHandlers has a function for each type of event in v1/changes.
const streamHandlers = {
  node(cluster, node) {
    applyNode(cluster, node);
    sortNodes(cluster);
  },
  resource(cluster, raw) {
    if (cluster.groups) cluster.groupsOutdated = true;
    else if (raw.removed) cluster.resources.delete(raw.resource);
    else cluster.resources.set(raw.resource, parseResource(raw));
  },
  history(cluster, raw) {
    applyEvent(cluster, raw);
    // The new holder reports a gap only after the resource has moved.
    for (const move of raw.moves) {
      const resource = cluster.resources.get(move.resource);
      if (resource?.epoch === move.epoch && move.gap_ms) resource.gap = move.gap_ms;
    }
  },
  reset(cluster) {
    loadCluster(cluster);
  },
  stale(cluster, outage) {
    cluster.outage = outage;
    loadCluster(cluster);
  },
  now(cluster, heartbeat) {
    cluster.revision = heartbeat.revision ?? cluster.revision;
    if ((heartbeat.alarm ?? '') !== cluster.alarm) loadCluster(cluster); // it changed while there was no stream
  },
};

function openStream(cluster) {
  const stream = new EventSource(`${root}v1/changes?after=${cluster.revision}`);
  cluster.stream = stream;
  for (const [type, handle] of Object.entries(streamHandlers)) {
    stream.addEventListener(type, event => {
      if (stream !== cluster.stream) return;
      if (event.lastEventId) cluster.revision = event.lastEventId;
      recordContact(cluster);
      handle(cluster, JSON.parse(event.data));
      cluster.onChange();
    });
  }
  stream.onerror = () => {
    if (stream !== cluster.stream) return;
    checkSignIn(cluster);
    if (stream.readyState !== EventSource.CLOSED) {
      return recordFailure(cluster, new Error(`the connection to ${cluster.self} is lost`));
    }
    // Some proxies refuse event streams. Fall back to polling.
    cluster.stream = null;
    cluster.polling = true;
  };
}

// checkSignIn finds out whether a stream has failed because the node refuses the user. EventSource doesn't tell.
function checkSignIn(cluster) {
  request('v1/cluster').catch(error => error instanceof Refusal && recordFailure(cluster, error));
}

function closeStream(cluster) {
  cluster.stream?.close();
  cluster.stream = null;
}

function recordContact(cluster) {
  Object.assign(cluster, {lastContact: Date.now(), failingSince: 0, failure: '', refusedAt: 0, standby: null});
}

function recordFailure(cluster, error) {
  closeStream(cluster);
  cluster.failingSince ||= Date.now();
  cluster.failure = error.message;
  if (error instanceof Refusal || cluster.refusedAt) cluster.refusedAt = Date.now();
  cluster.onChange();
}

// checkConnection runs every second. It detects timeouts, reconnects, and polls where there is no stream.
function checkConnection(cluster) {
  const elapsed = since => Date.now() - since;
  if (document.hidden) {
    cluster.hiddenSince ||= Date.now();
    if (elapsed(cluster.hiddenSince) > hiddenTimeout) {
      closeStream(cluster);
      cluster.suspended = true;
    }
    return;
  }
  cluster.hiddenSince = 0;
  if (cluster.loading) return;
  if (cluster.refusedAt) return elapsed(cluster.refusedAt) > refusalInterval && loadCluster(cluster);
  if (cluster.outage) return pollOutage(cluster);
  if (cluster.suspended) {
    cluster.suspended = false;
    recordContact(cluster);
    openStream(cluster);
  }
  if (cluster.stream && elapsed(cluster.lastContact) > streamTimeout) {
    recordFailure(cluster, new Error(`${cluster.self} is not responding, or can't reach etcd`));
  }
  if (!cluster.stream) {
    if (cluster.loaded && !cluster.polling) openStream(cluster);
    else if (!cluster.polling || elapsed(cluster.boardLoadedAt) > pollInterval) loadCluster(cluster);
  }
  if (cluster.failingSince && elapsed(cluster.failingSince) > failoverDelay) failOver(cluster);
  if (cluster.groupsOutdated && elapsed(cluster.boardLoadedAt) > groupsInterval) reloadGroups(cluster);
}

async function reloadGroups(cluster) {
  cluster.groupsOutdated = false;
  try {
    const [info, board] = await Promise.all([request('v1/cluster'), request('v1/board')]);
    applyNodes(cluster, info.nodes);
    applyBoard(cluster, board);
    cluster.onChange();
  } catch {
    cluster.groupsOutdated = true;
  }
}

// pollOutage reloads the model once the node has reached etcd again or has stopped its resources. There is no stream
// during an outage.
async function pollOutage(cluster) {
  cluster.loading = true;
  try {
    const {stale, alarm = ''} = await request('v1/cluster');
    if (stale?.stopped !== cluster.outage.stopped || alarm !== cluster.alarm) return await loadCluster(cluster);
    recordContact(cluster);
  } catch (error) {
    recordFailure(cluster, error);
    failOver(cluster);
  }
  cluster.loading = false;
}

export const nodeURL = node => `${node.scheme ?? 'http'}://${node.address}/`;

// servesDirectly reports whether the page was loaded from the address that node advertises. At any other address there
// may be a reverse proxy, which the browser must not leave.
function servesDirectly(node) {
  const normalize = url => new URL(url).href.replace('//localhost:', '//127.0.0.1:');
  return URL.canParse(nodeURL(node)) && normalize(nodeURL(node)) === normalize(root);
}

// failOver finds another node that responds, and navigates to its page. The same-origin policy prevents this page from
// reading that node's API. A browser sends a token only to the address at which it was entered, so a user who has
// entered one stays here, and is offered a link.
async function failOver(cluster) {
  if (!cluster.isDirect || cluster.probing || document.querySelector('dialog[open]')) return;
  cluster.probing = true;
  const others = cluster.nodes.filter(node => node.state !== 'gone' && node.id !== cluster.self && node.address);
  const probes = (cluster.standby ? [cluster.standby] : others.slice(0, maxProbedNodes)).map(async node => {
    await fetch(nodeURL(node) + 'livez', {mode: 'no-cors', signal: AbortSignal.timeout(probeTimeout)});
    return node;
  });
  const node = await Promise.any(probes).catch(() => null);
  cluster.probing = false;
  if (!cluster.failingSince || cluster.refusedAt) return;
  cluster.standby = node;
  if (node && !('token' in served)) {
    location.replace(`${nodeURL(node)}?after=${encodeURIComponent(cluster.self)}${location.hash}`);
  }
}
