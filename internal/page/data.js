// What the page knows of the cluster: open() loads it and then follows the stream of changes. page.js reads what is here
// and calls what is exported. Whatever comes from a node is text for people, never markup.

const second = 1e3, minute = 60 * second;
export const hours = 6; // of the past are looked at
export const served = document.documentElement.dataset; // what the node says of itself, and of whoever asks
// Browsers refuse relative addresses where a token stands in that of the page.
export const root = location.origin + location.pathname.replace(/[^/]*$/, '');

// ask asks the node that serves the page. Errors are in its words.
export async function ask(path, body) {
  const answer = await fetch(root + path, {signal: AbortSignal.timeout(30 * second), ...(body && {method: 'POST', body: JSON.stringify(body)})});
  const value = await answer.json().catch(() => ({error: `${answer.status} ${answer.statusText}`}));
  if (!answer.ok) throw new Error(value.error);
  return value;
}

export function open(changed) {
  const c = {environment: served.environment, colour: served.colour, self: served.node, revision: '0', nodes: [], resources: new Map(), groups: null, history: [],
    began: 0, outage: null, loaded: false, heard: 0, failing: 0, why: '', changed};
  load(c);
  setInterval(() => tend(c), second);
  document.addEventListener('visibilitychange', () => tend(c));
  return c;
}

async function load(c) {
  c.stream?.close();
  c.stream = null;
  c.loading = true;
  try {
    const [cluster, board, past] = await Promise.all([ask('v1/cluster'), ask('v1/board'), ask(`v1/history?since=${hours}h`).catch(() => null)]);
    c.nodes = [];
    c.self = cluster.self; // a load balancer may have chosen another node
    cluster.nodes.forEach(n => takeNode(c, n));
    c.direct ||= cluster.nodes.some(servesDirectly);
    c.history = past?.entries.map(entry) ?? [];
    c.began = past ? Date.parse(past.began) : 0;
    c.outage = cluster.stale ?? board.stale ?? null;
    for (const e of c.history) if (e.node && !node(c, e.node)) c.nodes.push(away(e.node));
    order(c);
    takeBoard(c, board);
    // What changed while all this was asked for comes again.
    c.revision = [cluster.revision, board.revision, ...(past ? [past.revision] : [])].sort(compare)[0];
    c.loaded = true;
    hear(c);
    if (!c.outage) follow(c);
  } catch (e) { miss(c, e.message); }
  c.loading = false;
  c.changed();
}

// Revisions are integers too large for a number.
const compare = (a, b) => a.length - b.length || (a < b ? -1 : a > b ? 1 : 0);

// --- what nodes say, in the shapes that page.js reads ---

const away = id => ({id, state: 'gone', zone: '', weight: 100, labels: {}, kinds: [], held: 0, load: 0});

function takeNode(c, n) {
  const i = c.nodes.findIndex(o => o.id === n.id), old = c.nodes[i];
  if (old && n.state === 'gone' && old.state !== 'gone' && n.term !== old.term) return; // an earlier life of it
  const all = {...old, labels: {}, kinds: [], zone: old?.zone ?? '', cordon: undefined, draining: undefined, capacity: undefined, ...n, at: n.cordon && Date.parse(n.cordon.since)};
  if (i < 0) c.nodes.push(all); else c.nodes[i] = all;
}
const order = c => c.nodes.sort((a, b) => a.zone.localeCompare(b.zone) || a.id.localeCompare(b.id, 'en', {numeric: true}));

export function short(s) {
  const at = s.resource.indexOf('/'), since = Date.parse(s.since) || 0;
  return {...s, key: s.resource, kind: s.resource.slice(0, at), id: s.resource.slice(at + 1), weight: s.weight ?? 1, gap: s.gap_ms ?? null,
    holder: s.reason ? null : s.holder ?? null, moved: since, since: Date.parse(s.error_since) || since};
}

function takeBoard(c, board) {
  c.resources = new Map(board.resources.map(s => [s.resource, short(s)]));
  // Of too many to name each there are groups, which look like resources as far as the board is concerned.
  c.groups = board.counts?.map(g => ({...g, key: [g.holder, g.kind, g.phase, g.state].join(' '), id: g.state, weight: 1, holder: g.reason ? null : g.holder ?? null, error: g.ill ? g.state : undefined, recorded_state: g.ill ? g.state : undefined})) ?? null;
  c.drawn = Date.now();
}

function entry(e) {
  return {id: e.id, at: Date.parse(e.at), what: e.what, node: e.node, note: e.why, count: e.count, gap: e.gap_ms, unknown: e.unknown_gaps ?? 0, until: Date.parse(e.until), flows: e.flows, moves: e.moves.map(move)};
}
const move = m => ({key: m.resource, from: m.from ?? null, to: m.to ?? null, gap: m.gap_ms ?? null, gap_unknown: m.gap_unknown, epoch: m.epoch, at: Date.parse(m.at)});

function takeEntry(c, told) {
  const e = entry(told), old = c.history.find(o => o.id === e.id);
  if (!old) {
    c.history.push(e);
    c.history.sort((a, b) => a.at - b.at);
    return;
  }
  const again = new Set(e.moves.map(m => m.key)); // what is told of them now replaces what was told before
  Object.assign(old, e, {moves: [...old.moves.filter(m => !again.has(m.key)), ...e.moves]});
}

// whole returns the history with all moves, not the first of each entry.
export async function whole(c) {
  if (c.history.some(e => e.moves.length < e.count)) (await ask(`v1/history?since=${hours}h&moves=1000000`)).entries.forEach(e => takeEntry(c, e));
}

// --- the stream ---

const silence = 12 * second; // the stream says something every 5 s
const rest = minute; // a page that nobody sees holds no connection for longer: browsers have six for a node

function follow(c) {
  const s = c.stream = new EventSource(`${root}v1/changes?after=${c.revision}`);
  const on = (name, take) => s.addEventListener(name, e => {
    if (s !== c.stream) return;
    if (e.lastEventId) c.revision = e.lastEventId;
    hear(c);
    take(JSON.parse(e.data));
    c.changed();
  });
  on('node', n => { takeNode(c, n); order(c); });
  on('resource', r => { if (c.groups) c.stale = true; else if (r.removed) c.resources.delete(r.resource); else c.resources.set(r.resource, short(r)); });
  on('history', e => {
    takeEntry(c, e);
    for (const m of e.moves) { // its holder tells late for how long nobody ran it
      const r = c.resources.get(m.resource);
      if (r?.epoch === m.epoch && m.gap_ms) r.gap = m.gap_ms;
    }
  });
  on('reset', () => load(c));
  on('stale', stale => { c.outage = stale; load(c); });
  on('now', n => { c.revision = n.revision ?? c.revision; });
  s.onerror = () => {
    if (s !== c.stream) return;
    if (s.readyState !== EventSource.CLOSED) return miss(c, `${c.self} does not answer`);
    c.stream = null; // it was refused, as some proxies do: all is asked for again and again
    c.polls = true;
  };
}

function hear(c) { Object.assign(c, {heard: Date.now(), failing: 0, why: ''}); }

function miss(c, why) {
  c.stream?.close();
  c.stream = null;
  c.failing ||= Date.now();
  c.why = why;
  c.changed();
}

// silent tells whether what is shown may be old, and since when.
export const silent = c => c.failing || c.loaded && Date.now() - c.heard > silence ? c.heard || c.failing : 0;

function tend(c) {
  if (document.hidden) {
    c.hidden ||= Date.now();
    if (Date.now() - c.hidden > rest) { c.stream?.close(); c.stream = null; c.rests = true; }
    return;
  }
  c.hidden = 0;
  if (c.loading) return;
  if (c.outage) return awaitEtcd(c);
  if (c.rests) { c.rests = false; hear(c); follow(c); }
  if (c.stream && Date.now() - c.heard > silence) miss(c, `${c.self} says nothing, or hears nothing from etcd`);
  if (!c.stream && (!c.polls || Date.now() - c.drawn > 2 * second)) if (c.loaded && !c.polls) follow(c); else load(c);
  if (c.failing && Date.now() - c.failing > 2 * second) seek(c);
  if (c.stale && Date.now() - c.drawn > 5 * second) { c.stale = false; ask('v1/board').then(b => { takeBoard(c, b); c.changed(); }, () => c.stale = true); }
}

// awaitEtcd asks whether the node has contact with etcd again, or has stopped its resources. Until then nothing changes that a stream could report.
async function awaitEtcd(c) {
  c.loading = true;
  try {
    const {stale} = await ask('v1/cluster');
    if (stale?.stopped !== c.outage.stopped) return await load(c);
    hear(c);
  } catch (e) { miss(c, e.message); seek(c); }
  c.loading = false;
}

const nodeURL = n => `${n.scheme ?? 'http'}://${n.address}/`;

// servesDirectly reports whether the page was loaded from the address that node n advertises. At any other address there
// may be a reverse proxy, which the browser must not leave.
function servesDirectly(n) {
  const normalise = url => new URL(url).href.replace('//localhost:', '//127.0.0.1:');
  return URL.canParse(nodeURL(n)) && normalise(nodeURL(n)) === normalise(root);
}

// seek goes on at another node, if the browser can reach one. It asks no more than whether it is there: what the page
// shows may be read from one origin alone, so the other node serves a page of its own.
async function seek(c) {
  if (!c.direct || c.seeking || document.querySelector('dialog[open]')) return;
  c.seeking = true;
  const there = c.nodes.filter(n => n.state !== 'gone' && n.id !== c.self && n.address).slice(0, 20).map(async n => {
    const at = nodeURL(n);
    await fetch(at + 'livez', {mode: 'no-cors', signal: AbortSignal.timeout(2 * second)});
    return at;
  });
  const at = await Promise.any(there).catch(() => null);
  if (at && c.failing) location.replace(`${at}?after=${encodeURIComponent(c.self)}${location.hash}`);
  c.seeking = false;
}

// --- one thing at a time ---

const answers = new Map();

// read returns what a node last answered, {value, error}, and asks again once that is older than age or about another
// version. Until then there is neither.
export function read(c, path, age, version) {
  let a = answers.get(path);
  if (!a) answers.set(path, a = {at: 0});
  if (!a.busy && !c.failing && (Date.now() - a.at > age || a.version !== version)) {
    a.busy = true;
    a.version = version;
    ask(path).then(value => Object.assign(a, {value, error: null}), e => a.error = e.message).finally(() => { a.busy = false; a.at = Date.now(); c.changed(); });
  }
  return a;
}
export const forget = () => { for (const a of answers.values()) a.at = 0; };

export const past = told => told?.entries.map(entry) ?? [];

export const node = (c, id) => c.nodes.find(n => n.id === id);
const takes = n => n.state === 'ready' || n.state === 'ailing';
export const part = (c, n) => {
  const there = c.nodes.filter(takes);
  return takes(n) ? there.reduce((s, n) => s + n.load, 0) * n.weight / there.reduce((s, n) => s + n.weight, 0) : 0;
};
