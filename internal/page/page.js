import * as drm from './data.js';
import * as cli from './commands.js';
import * as tail from './tail.js';

// --- elements ---
// Everything is made by h() and put in place by morph(): text is always text, so no id or error can become markup,
// and focus, selection and scrolling stay where they are while the cluster changes.

const $ = (q, e = document) => e.querySelector(q);
const drawn = new Set('svg g path rect line circle text'.split(' '));

function h(name, props, ...kids) {
  const e = drawn.has(name) ? document.createElementNS('http://www.w3.org/2000/svg', name) : document.createElement(name);
  for (const [k, v] of Object.entries(props ?? {})) {
    if (v == null || v === false) continue;
    if (k === 'style') for (const [p, x] of Object.entries(v)) e.style.setProperty(p, x);
    else e.setAttribute(k, v === true ? '' : v);
  }
  e.append(...kids.flat(9).filter(k => k != null && k !== false));
  return e;
}

const keyOf = e => e.dataset?.key;
function morph(old, want) {
  const mine = a => a === 'style' || old.tagName === 'DETAILS' && a === 'open' || old.tagName === 'CANVAS' && (a === 'width' || a === 'height');
  for (const a of [...old.attributes]) if (!mine(a.name) && !want.hasAttribute(a.name)) old.removeAttribute(a.name);
  for (const a of want.attributes) if (!mine(a.name) && old.getAttribute(a.name) !== a.value) old.setAttribute(a.name, a.value);
  if (old.tagName !== 'CANVAS' && old.style.cssText !== want.style.cssText) old.style.cssText = want.style.cssText;
  const keyed = new Map([...old.children].filter(keyOf).map(e => [keyOf(e), e]));
  let at = old.firstChild;
  for (const w of [...want.childNodes]) {
    const k = keyOf(w);
    if (!k) while (at && keyOf(at) && !want.querySelector(`:scope > [data-key="${CSS.escape(keyOf(at))}"]`)) { const next = at.nextSibling; at.remove(); at = next; }
    const have = k ? keyed.get(k) : at && !keyOf(at) ? at : null;
    if (!have || have.nodeName !== w.nodeName) { old.insertBefore(w, at); continue; }
    if (have === at) at = at.nextSibling; else old.insertBefore(have, at);
    if (have.nodeType !== 1) { if (have.data !== w.data) have.data = w.data; } else morph(have, w);
  }
  while (at) { const next = at.nextSibling; at.remove(); at = next; }
}

// --- words ---

const count = n => n.toLocaleString('en');
const many = (n, one, more = one + 's') => `${count(n)} ${n === 1 ? one : more}`;
const time = (t, seconds = true) => new Date(t).toLocaleTimeString('en-GB', {hour: '2-digit', minute: '2-digit', ...(seconds && {second: '2-digit'})});
const span = ms => ms < 1 ? 'under 1 ms' : ms < 1000 ? `${Math.round(ms)} ms` : ms < 6e4 ? `${(ms / 1e3).toFixed(ms < 1e4 && ms % 1000 ? 1 : 0)} s`
  : ms < 36e5 ? `${Math.floor(ms / 6e4)} min` : ms < 864e5 ? `${Math.floor(ms / 36e5)} h${ms % 36e5 < 6e4 ? '' : ` ${Math.floor(ms % 36e5 / 6e4)} min`}` : `${Math.floor(ms / 864e5)} d`;
const ago = t => now() - t < 1500 ? 'just now' : span(Math.floor((now() - t) / 1e3) * 1e3) + ' ago';
const plain = s => s.replace(/_/g, ' ');
const upper = s => /^[a-z]+\b(?![-:/.\d_])/.test(s) ? s[0].toUpperCase() + s.slice(1) : s;
const worst = e => e.gap?.most ?? 0;
const sum = list => list.reduce((n, r) => n + (r.count ?? 1), 0);
const helps = {paused: 'Nothing to do.', requires: 'Start a node with them, or relax requires.', capacity: 'Add a node, or raise --capacity.', no_node: 'Uncordon one.',
  kind: 'Start a node that runs it, or mend its name.', invalid: 'Mend its spec: drm validate says what is wrong.'};

// The tones for all states of all kinds. Each has its own lightness and its own mark, so that none rests on hue.
const tones = {well: 'runs', moving: 'just moved', trouble: 'in trouble', over: 'given up', nobody: 'held by nobody', paused: 'paused', unknown: 'unknown'};
const over = new Set(['quarantined', 'disabled', 'auth_failed', 'invalid']);
function tone(r) {
  if (r.phase === 'unknown' || r.phase === 'paused') return r.phase;
  if (!r.holder) return 'nobody';
  if (r.phase === 'troubled') return over.has(r.state) ? 'over' : 'trouble';
  return r.from && now() - r.moved < 3e4 ? 'moving' : 'well';
}
// state is the phase, with the holder's own word if that adds anything.
const state = r => r.holder && ![r.phase, 'held', 'running'].includes(r.state) ? `${r.phase}: ${plain(r.state)}` : r.phase;
// Local time is read at a glance, and UTC is what logs have.
const zone = t => new Date(t).getTimezoneOffset();
const utc = t => new Date(t).toISOString().slice(11, 19) + ' UTC';
const when = t => [time(t), zone(t) !== 0 && h('small', {class: 'utc'}, utc(t))];

// --- state of the page ---

let live = drm.open(() => changed());
let c = live, d = live, frozen = 0, edge = 0, missed = 0, query = '', range = 60, by = 'node', cursor = null, shown = 100;
const now = () => frozen || Date.now(), past = () => frozen < edge;
const may = right => drm.served.may.split(',').includes(right);

// c is what is shown. While the page is paused it is a copy, and it can be that of any moment: a click on the diagram
// shows the board, a node or a resource as it was then. d is what the diagram is drawn from, up to the moment of the pause.
const copy = c => ({...c, nodes: c.nodes.map(n => ({...n})), resources: new Map([...c.resources].map(([k, r]) => [k, {...r}])), history: c.history.map(e => ({...e}))});
async function look(t) {
  if (live.groups) return;
  await drm.whole(live);
  if (!frozen) edge = Date.now();
  d = copy(live);
  c = copy(d);
  frozen = t;
  for (const n of c.nodes) Object.assign(n, {state: 'ready', cordon: null});
  for (const r of c.resources.values()) Object.assign(r, {holder: null, error: null, phase: 'pending', reason: 'waiting', detail: 'nobody held it'});
  for (const e of c.history.filter(e => e.what === 'put' && e.at > t)) for (const m of e.moves) c.resources.delete(m.key);
  c.history = c.history.filter(e => e.at <= t);
  for (const e of c.history) {
    const n = e.node && drm.node(c, e.node);
    if (n) n.state = gone(e) ? 'gone' : {drained: 'draining', cordoned: 'cordoned'}[e.what] ?? 'ready';
    if (n) n.cordon = n.state === 'draining' || n.state === 'cordoned' ? {reason: e.note} : null;
    for (const m of e.moves) if (m.at <= t) {
      const r = c.resources.get(m.key);
      if (!r) continue;
      if (e.what === 'trouble') Object.assign(r, {error: e.note, phase: 'troubled', state: 'troubled', since: m.at});
      else if (e.what === 'recovered') Object.assign(r, {error: null, phase: 'running', state: 'running', since: m.at});
      else Object.assign(r, {holder: m.to, from: m.from, gap: m.gap, gap_unknown: m.gap_unknown, epoch: m.epoch, moved: m.at, phase: !m.to ? 'pending' : r.error ? 'troubled' : 'running', ...(!r.error && {since: m.at, state: 'running'})});
    }
  }
}
// What each node holds follows from what is known of the resources.
function tally(c) {
  if (c.groups) return;
  const of = new Map(c.nodes.map(n => [n.id, Object.assign(n, {held: 0, load: 0})]));
  for (const r of c.resources.values()) { const n = of.get(r.holder); if (n) { n.held++; n.load += r.weight; } }
}
const kept = (k, v) => { try { return v === undefined ? localStorage.getItem('drm.' + k) : localStorage.setItem('drm.' + k, v); } catch { return null; } };
const route = () => decodeURIComponent(location.hash.slice(2)).split('/');
const link = (...parts) => '#/' + parts.map(encodeURIComponent).join('/');
const to = r => link('resource', r.kind, r.id);
const find = q => '#/list?' + encodeURIComponent(q);

// The words of a search for a state that select by more than the state: stateGroups of internal/control/filter.go.
const inPhase = phase => r => r.phase === phase;
const stateGroups = new Map(Object.entries({
  pending: inPhase('pending'), paused: inPhase('paused'), running: inPhase('running'), done: inPhase('done'), unknown: inPhase('unknown'),
  troubled: r => r.phase === 'troubled' || r.phase === 'pending' && r.reason !== 'waiting',
  held: inPhase('running'), well: inPhase('running'), trouble: r => r.phase === 'troubled' && !!r.holder,
  nobody: r => tone(r) === 'nobody', moving: r => r.phase === 'running' && tone(r) === 'moving', over: r => tone(r) === 'over',
}));
const hasState = (r, word) => stateGroups.get(word)?.(r) ?? r.recorded_state?.toLowerCase() === word;
// unknownStates returns the words of a search that are no known state, and that no resource has.
const unknownStates = q => [...q.toLowerCase().matchAll(/(?:^|\s)(?:state|phase):(\S+)/g)].flatMap(m => m[1].split(','))
  .filter(word => !document.documentElement.dataset.states.split(' ').includes(word) && !all().some(r => hasState(r, word)));

function match(q) {
  const words = q.toLowerCase().split(/\s+/).filter(Boolean);
  return r => words.every(w => {
    const [, field, value] = w.match(/^(kind|state|phase|node|id|zone):(.*)$/) ?? [], holder = (r.holder ?? 'nobody').toLowerCase();
    if (!field) return r.key.toLowerCase().includes(w) || holder === w || (r.error ?? r.detail ?? '').toLowerCase().includes(w);
    if (field === 'kind' || field === 'id') return r[field].toLowerCase().startsWith(value);
    if (field === 'node') return holder === value;
    if (field === 'zone') return r.holder && drm.node(c, r.holder)?.zone.toLowerCase() === value;
    return value.split(',').some(word => hasState(r, word));
  });
}

const all = () => c.groups ?? [...c.resources.values()];
const rank = {nobody: 0, over: 1, trouble: 2, paused: 3, unknown: 3, moving: 4, well: 4};
const grave = (a, b) => rank[tone(a)] - rank[tone(b)];

// --- parts that views share ---

const mark = t => h('i', {class: 'mark ' + t, 'aria-hidden': 'true'});
const nodeLink = id => id ? h('a', {class: 'id', href: link('node', id)}, id) : 'nobody';

const soon = e => e.unknown ? ' after an unknown time' : !e.gap ? '' : worst(e) < 1 ? ' at once' : `${e.what === 'lost' ? ' after ' : ' within '}${span(worst(e))}`;
// One sentence for each thing that happened. It says who, what became of what it held, and the longest gap.
const resourceLink = key => { const [kind, ...id] = key.split('/'); return h('a', {class: 'id', href: link('resource', kind, id.join('/'))}, key); };
function told(e) {
  const n = e.count, others = `${n === 1 ? 'its one resource was' : `its ${count(n)} were`} held elsewhere${soon(e)}`, most = e.unknown ? ', each held by nobody for an unknown time' : e.gap ? `, each held by nobody for ${span(worst(e))}${worst(e) < 1 ? '' : ' at most'}` : '';
  const what = n === 1 && e.moves[0] ? resourceLink(e.moves[0].key) : many(n, 'resource'), is = n === 1 ? 'is' : 'are', was = n === 1 ? 'was' : 'were';
  const on = drm.node(live, e.node)?.state;
  switch (e.what) {
    case 'began': return ['What is known begins here, with ', many(n, 'resource'), ' held.'];
    case 'died': return [nodeLink(e.node), n ? ` died: ${others}.` : ' died. It held nothing.'];
    case 'lost': return [nodeLink(e.node), n ? ` was lost: ${others}.` : ' was lost. It held nothing.'];
    case 'etcd_outage': return [e.until ? `etcd was out of reach for ${span(e.until - e.at)}` : 'etcd is out of reach', n ? `: ${many(n, 'resource')} stopped${most}.` : '.'];
    case 'left': return [nodeLink(e.node), n ? ` left in order: ${count(n)} handed over${most}.` : ' left in order.'];
    case 'drained': return [nodeLink(e.node), on === 'draining' && c.nodes.find(o => o.id === e.node)?.held ? ` is being drained: ${count(n)} handed over so far.` : ` was drained: ${count(n)} handed over${most}.`];
    case 'joined': return [nodeLink(e.node), n ? ` joined and was given ${count(n)}${most}.` : ' joined.'];
    case 'uncordoned': return [nodeLink(e.node), n ? ` was uncordoned and given ${count(n)}${most}.` : ' was uncordoned.'];
    case 'cordoned': return [nodeLink(e.node), ' was cordoned: it is given nothing more.'];
    case 'balanced': return [many(n, 'resource'), ` moved${e.note ? ' ' + e.note : ''}${most}.`];
    case 'trouble': return [what, ` ${is} in trouble.`];
    case 'recovered': return [what, ` ${is} well again.`];
    case 'put': return [what, ` ${was} put.`];
    case 'claimed': return [what, ` ${was} claimed${e.unknown || e.gap ? most : ' for the first time'}.`];
    case 'freed': return [what, ` ${was} let go.`];
    case 'removed': return [what, ` ${was} removed.`];
  }
  return [e.node && nodeLink(e.node), ` ${plain(e.what)}: `, many(n, 'resource'), '.'];
}
const dies = e => e.what === 'died' || e.what === 'lost', unplanned = e => dies(e) || e.what === 'etcd_outage' || e.what === 'trouble';

// outage is the headline of a node that has no contact with etcd, on every view.
const outage = () => c.outage && !past() && h('div', {class: 'headline', role: 'alert'},
  h('h1', {}, `No contact with etcd since ${time(Date.parse(c.outage.since))}${c.outage.stopped ? ': everything has stopped here' : ''}.`),
  h('p', {class: 'silent'}, mark('trouble'), upper(c.outage.detail), '. The holders below are those from before.'));

// sinceWhen says for how long the history shows no death.
const sinceWhen = () => !c.began ? '' : c.began < now() - drm.hours * 36e5 ? `No node has died in the last ${drm.hours} hours.` : `No node has died since ${time(c.began)}, when the history begins.`;

function headline() {
  if (outage()) return null;
  const list = all(), total = sum(list), nobody = sum(list.filter(r => tone(r) === 'nobody')), bad = sum(list.filter(r => r.holder && r.error)), paused = sum(list.filter(r => tone(r) === 'paused'));
  const last = c.history.findLast(dies), back = last && c.history.find(e => e.at > last.at && e.node === last.node && e.what === 'joined');
  const cut = c.history.findLast(e => e.what === 'etcd_outage' && !(e.at < last?.at));
  const old = !frozen && drm.silent(live), at = past() ? `At ${time(frozen)}, ` : old ? `At ${time(old)}, ` : '';
  return h('div', {class: 'headline'},
    old > 0 && h('p', {class: 'silent', role: 'alert'}, mark('trouble'), `No news for ${span(Math.floor((Date.now() - old) / 1e3) * 1e3)}: ${live.why || `${live.self} is silent`}. What is below is as old as that; looking for a node that answers.`),
    h('h1', {'aria-live': 'polite'}, at, nobody ? [h('a', {href: find('state:nobody')}, count(nobody)), ` of ${count(total)} ${nobody === 1 ? 'is' : 'are'} held by nobody`]
      : total ? `${at ? 'all' : 'All'} ${count(total - paused)} ${past() || old ? 'were' : 'are'} held, each by one node` : 'There are no resources yet',
      bad ? [', ', h('a', {href: find('state:trouble')}, count(bad)), ` ${bad === 1 ? 'is' : 'are'} in trouble`] : '', '.'),
    h('p', {}, cut ? [`At ${time(cut.at)}, `, told(cut)] : last ? [nodeLink(last.node), ` ${last.what === 'lost' ? 'was lost' : 'died'} ${ago(last.at)}: `, last.count ? `its ${count(last.count)} were held elsewhere${soon(last)}. ` : 'it held nothing. ',
        back ? `It was back after ${span(back.at - last.at)}.` : 'It is not back yet.'] : total ? sinceWhen() : ['Put one: ', h('code', {}, cli.put())]));
}

// --- board ---

function board() {
  const there = c.nodes.filter(n => n.state !== 'gone' || now() - (c.history.findLast(e => e.node === n.id && gone(e))?.at ?? 0) < 9e5);
  const few = !c.groups && c.resources.size <= 60 && there.length <= 6, matches = match(query), list = all(), held = Map.groupBy(list, r => r.holder);
  const most = Math.max(1, ...there.map(n => Math.max(n.load, n.capacity <= 12 ? n.capacity : 0)));
  const kinds = Map.groupBy(list, r => r.kind), hits = query && sum(list.filter(matches)), sorts = {};
  for (const r of list) { const t = tone(r); sorts[t] = (sorts[t] ?? 0) + (r.count ?? 1); }
  const cell = r => {
    const t = tone(r), from = r.from && (r.gap != null || r.gap_unknown) && now() - r.moved < 9e5, gap = r.gap_unknown ? 'an unknown time' : span(r.gap);
    return h('a', {class: `cell ${t}${matches(r) ? '' : ' dim'}`, href: to(r), title: r.id.length > 20 && r.id, 'data-key': r.key, 'data-at': r.holder, style: {'--w': Math.min(r.weight, 6)}},
      h('b', {}, mark(t), r.id), h('span', {}, r.error ? [plain(r.state), ' for ', span(now() - r.since)] : r.kind),
      from && h('small', {title: `came from ${r.from}; nobody held it for ${gap}`}, `from ${r.from}, ${r.gap_unknown ? 'gap unknown' : gap}`),
      r.weight > 1 && h('small', {}, `weighs ${r.weight}`));
  };
  const column = n => {
    const mine = held.get(n.id) ?? [], due = drm.part(c, n), bad = sum(mine.filter(r => r.error)), left = c.history.findLast(e => e.node === n.id && gone(e));
    return h('article', {class: 'node ' + n.state, 'data-key': n.id, 'aria-label': `node ${n.id}`},
      h('header', {}, h('h3', {}, nodeLink(n.id)),
        h('a', {class: 'load', href: find('node:' + n.id), title: `${many(n.held, 'resource')} here, load ${count(n.load)}, weight ${n.weight}`}, few && h('small', {}, 'load '), count(n.load)),
        h('p', {}, n.state === 'ready' ? (few ? `weight ${n.weight}, so its part is ${due.toFixed(1)}` : n.weight !== 100 ? `weight ${n.weight}` : n.capacity ? `room for ${count(n.capacity - n.load)}` : bad ? `${bad} in trouble` : '') : n.state === 'gone' ? `gone ${left ? span(Math.floor((now() - left.at) / 1e3) * 1e3) : ''}` : says(n))),
      few ? h('div', {class: 'stack' + (most > 9 ? ' dense' : ''), style: {'--most': most}}, mine.map(cell),
          n.capacity && n.state === 'ready' ? Array.from({length: Math.min(12, Math.max(0, n.capacity - n.load))}, () => h('i', {class: 'room'}, 'room for 1')) : '',
          !mine.length && h('p', {class: 'empty'}, n.state === 'gone' ? 'Holds nothing: others took over.' : 'Holds nothing.'))
        : h('button', {class: 'field', 'data-do': 'open-cell', 'data-node': n.id, 'aria-label': `${n.id}: ${many(n.held, 'resource')}, ${bad} in trouble. Arrow keys look at each, Enter opens it.`},
          h('canvas', {'data-node': n.id, 'data-due': Math.round(due)})));
  };
  return h('div', {}, headline(),
    h('div', {class: 'legend' + (few ? '' : ' many')}, h('ul', {'aria-label': 'what the cells mean'},
      Object.entries(tones).map(([t, words]) => sorts[t] > 0 && h('li', {}, h('a', {href: find('state:' + t)}, mark(t), words, ' ', h('b', {}, count(sorts[t]))))),
      !few && h('li', {class: 'soft'}, h('i', {class: 'tickmark', 'aria-hidden': 'true'}), 'its part, by weight')),
      h('ul', {'aria-label': 'show one kind'}, query && h('li', {}, h('a', {href: find(query)}, `List the ${many(hits, 'match', 'matches')}`)),
        [...kinds].map(([k, l]) => h('li', {}, h('button', {'data-do': 'filter', 'data-q': 'kind:' + k, 'aria-pressed': String(query === 'kind:' + k)}, k, ' ', h('b', {}, count(sum(l)))))))),
    h('div', {class: 'board' + (few ? '' : ' many')},
      h('div', {class: 'zones'}, [...Map.groupBy(there, n => n.zone)].map(([zone, nodes]) =>
        h('section', {class: 'zone', 'data-key': 'zone ' + zone, style: {'--n': nodes.length}},
          h('h2', {}, h('span', {}, zone || (there.some(n => n.zone) ? 'no zone' : 'nodes')), h('small', {}, count(nodes.reduce((s, n) => s + n.held, 0)))),
          h('div', {class: 'nodes'}, nodes.map(column))))),
      !outage() && todo(c.groups ? [...c.resources.values()] : list)),
    h('section', {class: 'strip'}, h('h2', {}, 'The last hour ', h('a', {href: '#/timeline'}, 'open the timeline')), tracks(60, true)));
}

const says = n => `${n.state}${n.cordon?.reason ? `: ${n.cordon.reason}` : ''}`;

// What a person has to see to, by cause: 25 connections to one host that refuses are one thing, not 25.
function todo(list) {
  const group = (rs, why) => [...Map.groupBy(rs, why)].sort((a, b) => b[1].length - a[1].length).slice(0, 8);
  const item = (rs, text, help, q) => h('li', {class: tone(rs[0])}, h('a', {href: rs.length > 1 ? find(q) : to(rs[0])}, mark(tone(rs[0])), rs.length > 1 ? many(rs.length, rs[0].kind, rs[0].kind + 's') : rs[0].key),
    h('p', {}, text), help && h('p', {class: 'soft'}, help));
  const nobody = list.filter(r => tone(r) === 'nobody' && now() - r.since > 1000), bad = list.filter(r => r.holder && r.error);
  return h('aside', {class: 'todo', 'aria-label': 'what needs a person'},
    h('div', {}, h('h2', {}, 'Held by nobody ', h('small', {}, count(nobody.length))),
    nobody.length ? h('ul', {}, group(nobody, r => r.detail ?? r.reason).map(([why, rs]) => item(rs, upper(why) + '.', helps[rs[0].reason], 'state:nobody')))
      : h('p', {class: 'soft'}, 'All that can be held is held.')),
    h('div', {}, h('h2', {}, 'In trouble ', h('small', {}, count(bad.length))),
    bad.length ? h('ul', {}, group(bad, r => r.error).map(([why, rs]) => item(rs, upper(why) + '.', `${plain(rs[0].state)} for ${span(now() - Math.min(...rs.map(r => r.since)))}`, `state:troubled ${why.split(' ').sort((a, b) => b.length - a.length)[0]}`)))
      : h('p', {class: 'soft'}, 'Nothing.')));
}

// --- cells by the thousand: one canvas for each node, so that heights compare ---

const fields = new Map();
const ink = name => { const e = $('#probe'); e.className = 'ink-' + name; return getComputedStyle(e).color; };
let painted = '';
function paint() {
  const boxes = [...document.querySelectorAll('canvas[data-node]')];
  if (!boxes.length) { painted = ''; return; }
  const width = Math.min(...boxes.map(b => b.parentNode.clientWidth)), dpr = devicePixelRatio || 1, colours = Object.fromEntries(Object.keys(tones).concat('ink', 'ground').map(t => [t, ink(t)]));
  const is = [c.revision, c.drawn, frozen, query, width, innerHeight, colours.ground, cursor?.node, cursor?.i, $('.legend')?.textContent, fields.size && boxes[0].width].join();
  if (is === painted) return;
  const held = Map.groupBy(all(), r => r.holder), matches = match(query), total = sum(all()), room = innerWidth > 760 ? Math.max(240, Math.min(560, innerHeight - 390)) : 90;
  const most = Math.max(...c.nodes.map(n => n.held), 1.2 * total / boxes.length); // so that nothing changes its size when a node dies
  let size = 16;
  while (size > 4 && Math.ceil(most / Math.floor(width / size)) * size > room) size--;
  // With more than some ten thousand a cell stands for several, and has the tone of the worst of them.
  const across = Math.floor(width / size), per = Math.max(1, Math.ceil(most / (across * 130))), rows = Math.ceil(most / per / across) + 1, s = size - 1;
  for (const box of boxes) {
    const id = box.dataset.node, mine = held.get(id) ?? [], w = across * size, x = box.getContext('2d'), lamps = [];
    const cells = c.groups ? mine.toSorted(grave).flatMap(g => Array(Math.ceil(g.count / per)).fill([g])) : per === 1 ? mine.map(r => [r]) : Array.from({length: Math.ceil(mine.length / per)}, (_, i) => mine.slice(i * per, i * per + per).sort(grave));
    fields.set(id, {cells, across, size});
    if (box.width !== Math.round(w * dpr) || box.height !== Math.round(rows * size * dpr)) Object.assign(box, {width: Math.round(w * dpr), height: Math.round(rows * size * dpr)});
    Object.assign(box.style, {width: w + 'px', height: rows * size + 'px'});
    x.setTransform(dpr, 0, 0, dpr, 0, 0);
    x.clearRect(0, 0, w, rows * size);
    let last = '';
    cells.forEach(([r], i) => {
      const t = tone(r), hit = !query || matches(r), now = t + hit, px = i % across * size, py = Math.floor(i / across) * size;
      if (rank[t] < 3) { lamps.push([t, hit, px, py]); return; }
      if (now !== last) { x.globalAlpha = hit ? 1 : .16; x.fillStyle = colours[t]; last = now; }
      x.fillRect(px, py, s, s);
    });
    for (const [t, hit, px, py] of lamps) { // larger than their cells and with a rim, so that they stand out without hue
      x.globalAlpha = hit ? 1 : .16;
      x.fillStyle = colours.ground;
      x.fillRect(px - 2, py - 2, s + 4, s + 4);
      x.fillStyle = colours.ink;
      x.fillRect(px - 1, py - 1, s + 2, s + 2);
      x.fillStyle = colours[t];
      x.fillRect(px, py, s, s);
    }
    x.globalAlpha = 1;
    x.fillStyle = colours.ink;
    const due = Math.ceil(box.dataset.due / per / across) * size;
    if (due) { x.fillRect(0, due, 10, 1.5); x.fillRect(w - 10, due, 10, 1.5); }
    if (cursor?.node === id && cells[cursor.i]) { x.strokeStyle = colours.ink; x.lineWidth = 2; x.strokeRect(cursor.i % across * size - 1, Math.floor(cursor.i / across) * size - 1, size + 1, size + 1); }
  }
  painted = is;
}
function point(node, i, x, y) {
  const r = fields.get(node)?.cells[i], tip = $('#tip');
  cursor = r ? {node, i} : null;
  tip.hidden = !r;
  if (r) {
    tip.replaceChildren(h('b', {}, r[0].count ? many(r[0].count, r[0].kind) : r.length > 1 ? many(r.length, 'resource') + ', from ' + r[0].key : r[0].key), ` ${state(r[0])}`, r[0].error ? `: ${r[0].error}` : r[0].gap != null && r[0].from ? `, from ${r[0].from} ${ago(r[0].moved)}, gone for ${span(r[0].gap)}` : '');
    tip.style.left = Math.min(x + 12, innerWidth - 300) + 'px';
    tip.style.top = y + 16 + 'px';
  }
  paint();
}

// --- timeline ---
// A track diagram: a lane for each node, as thick as what it holds, and a branch for each hand-over. A death shows as
// a blunt end and is at least a few pixels wide, however short it was.

const gone = e => e.what === 'died' || e.what === 'lost' || e.what === 'left';
let picked = null, hover = null;

const flows = e => (e.flows ?? [...Map.groupBy(e.moves, m => m.from + '>' + m.to).values()].map(ms => ({from: ms[0].from, to: ms[0].to, count: ms.length}))).filter(f => f.from !== f.to);
function fold(at, e, way) { // way 1: the event happens; -1: it is taken back
  for (const {from, to, count} of flows(e)) { if (at.has(to)) at.get(to).held += way * count; if (at.has(from)) at.get(from).held -= way * count; }
  if (at.has(e.node) && (gone(e) || e.what === 'joined')) at.get(e.node).up = gone(e) === way < 0;
}
function heldAt(t) {
  const at = new Map(d.nodes.map(n => [n.id, {held: n.held, up: n.state !== 'gone'}]));
  for (const e of d.history.toReversed()) if (e.at > t) fold(at, e, -1);
  return at;
}

// A cluster that is younger than what is to be shown fills the diagram all the same.
const from = (end, minutes) => Math.max(end - minutes * 6e4, Math.min(end - 3e4, (d.history[0]?.at ?? 0) - 5e3));

// How far apart times are written, for there to be no more than some.
const pace = (length, most) => ([.25, .5, 1, 5, 10, 15, 30, 60].find(s => length / 6e4 / s <= most) ?? 120) * 6e4;

function tracks(minutes, small) {
  const view = $('#view'), wide = Math.max(280, view.clientWidth - 2 * parseFloat(getComputedStyle(view).paddingLeft)), narrow = wide < 600, em = parseFloat(getComputedStyle(document.documentElement).fontSize) / 15;
  const end = edge || Date.now(), begin = from(end, minutes), nodes = d.nodes.filter(n => n.state !== 'gone' || d.history.some(e => e.at > begin && e.node === n.id)).slice(0, 40);
  const left = narrow ? 54 : 84 * em, w = wide - left, crowd = nodes.length > 6, x = t => left + (t - begin) / (end - begin) * w;
  const lane = small ? (crowd ? 17 : 32) : crowd ? 40 : 78, top = small ? 4 : 46, thick = lane * (small ? .6 : .5), tall = top + lane * nodes.length + 24;
  const row = new Map(nodes.map((n, i) => [n.id, top + lane * (i + .5)])), y = id => row.get(id);
  const events = d.history.filter(e => e.at > begin && !['began', 'trouble', 'recovered'].includes(e.what) && (flows(e).length || gone(e) || e.what === 'joined'));

  // A hand-over takes milliseconds. Each is given some pixels, and those that follow at once stand side by side.
  let step = small ? 18 : narrow ? 16 : 34, spots;
  for (;; step /= 1.5) {
    spots = [];
    for (const e of events) spots.push(Math.max(x(e.at), (spots.at(-1) ?? 0) + step + 4));
    for (let i = spots.length - 1, edge = left + w - step; i >= 0; edge = spots[i--] - step - 4) spots[i] = Math.min(spots[i], edge);
    if (step < 5 || spots.every((v, i) => Math.abs(v - x(events[i].at)) < 48)) break;
  }

  const at = heldAt(begin), most = Math.max(1, ...nodes.map(n => n.held)) * 1.3, size = n => n / most * thick;
  const of = new Map(nodes.map(n => [n.id, n])), since = new Map(nodes.map(n => [n.id, left])), bands = [], ribbons = [], notes = [];
  const close = (id, upto) => {
    const {held, up} = at.get(id), s = Math.max(1.5, size(held)), from = since.get(id);
    if (upto > from) bands.push(up ? h('rect', {class: 'band', x: from, y: y(id) - s / 2, width: upto - from + .5, height: s}) : h('line', {class: 'away', x1: from + 4, x2: upto - 2, y1: y(id), y2: y(id)}));
    since.set(id, upto);
  };
  events.forEach((e, i) => {
    const a = spots[i], b = a + step, pairs = flows(e).filter(p => of.has(p.from) && of.has(p.to)).sort((p, q) => y(p.from) - y(q.from) || y(p.to) - y(q.to)), before = new Map([...at].map(([id, v]) => [id, v.held])), used = new Map();
    for (const id of new Set(flows(e).map(p => p.from).concat(gone(e) ? e.node : []))) if (of.has(id)) close(id, a);
    for (const id of new Set(flows(e).map(p => p.to).concat(e.what === 'joined' ? e.node : []))) if (of.has(id)) close(id, b);
    fold(at, e, 1);
    // A node that loses or is given everything is divided from top to bottom, others on the side where it goes.
    const slot = (end, id, other, s, total, whole) => {
      const side = Math.sign(y(other) - y(id)), k = end + id + (whole ? '' : side), o = used.get(k) ?? 0;
      used.set(k, o + s);
      return y(id) + (whole ? o + s / 2 - total / 2 : side * (total / 2 - o - s / 2));
    };
    const bad = unplanned(e);
    ribbons.push(h('g', {class: `event${bad ? ' bad' : ''}${picked === e.id ? ' picked' : ''}`}, pairs.map(({from, to, count}) => {
      const s = size(count), y1 = slot('a', from, to, s, size(before.get(from)), !at.get(from).held), y2 = slot('b', to, from, s, size(at.get(to).held), !before.get(to));
      return h('path', {class: 'link', 'stroke-width': Math.max(1, Math.min(s, step * .5)), d: `M${a - 1} ${y1}h${step * .14}L${b - step * .14} ${y2}H${b + 1}`});
    }), gone(e) && of.has(e.node) && h('rect', {class: 'end', x: a - 3, y: y(e.node) - thick / 2 - 3, width: 4, height: thick + 6})));
    if (of.has(e.node) && (step > 8 || bad)) notes.push({e, a, bad, text: `${e.node} ${e.what}` + (bad && e.count && e.gap && !narrow ? `, ${count(e.count)} elsewhere${soon(e)}` : '')});
  });
  for (const n of nodes) close(n.id, left + w);

  // What is written above: deaths first, then whatever finds room.
  const taken = [[], []], labels = small ? [] : notes.sort((p, q) => q.bad - p.bad).map(({e, a, bad, text}) => {
    const wide = text.length * (bad ? 7.2 : 6.6) * em + 12, x1 = Math.min(a - 3, left + w - wide), r = taken.findIndex(t => t.every(([p, q]) => x1 > q || x1 + wide < p));
    if (r < 0) return null;
    taken[r].push([x1, x1 + wide]);
    return h('g', {}, h('line', {class: 'lead', x1: a - 1, x2: a - 1, y1: 17 + r * 17, y2: y(e.node) - thick / 2 - 3}), h('text', {class: bad ? 'label' : 'soft', x: x1, y: 13 + r * 17}, text));
  });
  const ills = d.history.filter(e => e.what === 'trouble').flatMap(e => e.moves).filter(m => m.at > begin && of.has(m.to)).map(m => h('path', {class: 'lamp', d: `M${x(m.at)} ${y(m.to) - 6}l6 11h-12z`}));
  const every = pace(end - begin, narrow ? 4 : 12), ticks = [], then = hover && heldAt(hover);
  for (let t = Math.ceil(begin / every) * every; t < end; t += every) if (x(t) < left + w - (every < 6e4 ? 76 : 44) && x(t) > left + 14) ticks.push(t);
  return h('svg', {class: 'tracks', width: wide, height: tall, 'data-begin': begin, 'data-end': end, 'data-left': left, 'data-width': w, role: 'img', 'aria-label': `What each node held in the last ${minutes} minutes. The list of events says the same in words.`},
    ticks.map(t => h('g', {}, h('line', {class: 'tick', x1: x(t), x2: x(t), y1: top, y2: tall - 20}), h('text', {class: 'soft', x: x(t), y: tall - 5, 'text-anchor': 'middle'}, time(t, every < 6e4)))),
    h('text', {class: 'soft', x: left + w, y: tall - 5, 'text-anchor': 'end'}, edge ? time(edge) : 'now'),
    labels, bands, ribbons, ills,
    nodes.map(n => { const v = then ? then.get(n.id) : {held: n.held, up: n.state !== 'gone'}; return h('g', {}, h('text', {class: 'lane', x: 0, y: y(n.id) + (small || crowd ? 4 : 0)}, n.id), !small && !crowd && h('text', {class: 'soft', x: 0, y: y(n.id) + 16}, v.up ? `holds ${count(v.held)}` : 'away')); }),
    past() && frozen > begin && h('line', {class: 'here', x1: x(frozen), x2: x(frozen), y1: top, y2: tall - 20}),
    hover && h('g', {class: 'at'}, h('line', {class: 'hover', x1: x(hover), x2: x(hover), y1: top, y2: tall - 20}), h('text', {class: 'label', x: x(hover), y: tall - 5, 'text-anchor': 'middle'}, time(hover)),
      !small && crowd && nodes.map(n => h('text', {class: 'label', x: x(hover) + 6, y: y(n.id) + 4}, then.get(n.id).up ? count(then.get(n.id).held) : 'away'))));
}

// Who held one resource when, oldest first.
const stays = ['trouble', 'recovered'];
function holders(key, log) {
  const list = [];
  for (const e of log) for (const m of e.moves) if (m.key === key && !stays.includes(e.what)) { if (list.length) list.at(-1).end ??= m.at; if (m.to) list.push({...m, end: null, why: e}); }
  return list;
}

function lanes(rs, minutes, log = d.history, alone = false) {
  const end = edge || Date.now(), begin = from(end, minutes), at = t => Math.max(0, (t - begin) / (end - begin) * 100), pos = (a, b) => ({left: a + '%', width: b - a + '%'});
  const moves = new Map(rs.map(r => [r.key, []])), every = pace(end - begin, innerWidth < 760 ? 2 : 6);
  for (const e of log) if (!stays.includes(e.what)) for (const m of e.moves) moves.get(m.key)?.push({...m, why: e});
  return h('div', {class: 'lanes' + (alone ? ' alone' : '')}, rs.map(r => {
    const list = moves.get(r.key), place = id => c.nodes.findIndex(n => n.id === id) % 3;
    let late = ''; // the gap of a takeover is written where there is room, so after a holder that had it for a moment only
    return h('div', {class: 'row'}, !alone && h('a', {href: to(r), class: 'id', title: r.key}, mark(tone(r)), innerWidth < 760 ? r.id : r.key), h('div', {class: 'track'},
      list.map((m, i) => {
        const stop = list[i + 1]?.at ?? end, a = at(m.at), b = at(stop), bad = unplanned(m.why) && m.gap != null;
        if (stop <= begin || !m.to) return null;
        if (bad && m.at > begin) late = span(m.gap);
        const text = b - a > 8 && [late && h('b', {}, late, ' gap, '), m.to];
        if (text) late = '';
        return [h('span', {class: 'seg n' + place(m.to), style: pos(a, b)}, text), m.at > begin && m.gap != null && h('i', {class: 'cut' + (bad ? ' bad' : ''), style: {left: a + '%'}, title: `${m.from ?? 'nobody'} to ${m.to} at ${time(m.at)}: nobody held it for ${span(m.gap)}`})];
      }),
      !r.holder && h('span', {class: 'seg none', style: pos(0, 100)}, `${state(r)}: ${r.detail ?? r.reason}`),
      r.error && h('i', {class: 'ill', style: pos(at(r.since), 100), title: r.error})));
  }), h('div', {class: 'row soft', 'aria-hidden': 'true'}, !alone && h('span'), h('div', {class: 'track'},
    Array.from({length: 6}, (_, i) => (Math.ceil(begin / every) + i) * every).filter(t => at(t) > 4 && at(t) < (innerWidth < 760 ? 78 : 91)).map(t => h('span', {class: 'hour', style: {left: at(t) + '%'}}, time(t, every < 6e4))), h('span', {class: 'hour last'}, 'now'))));
}

function timeline(id) {
  picked = id ?? null;
  const begin = (edge || Date.now()) - range * 6e4, events = d.history.filter(e => e.at > begin).reverse();
  const rs = [...c.resources.values()].filter(match(query)).sort((a, b) => grave(a, b) || (b.moved ?? 0) - (a.moved ?? 0));
  const tab = (name, v, words, is) => h('button', {'data-do': name, 'data-v': v, 'aria-pressed': String(is)}, words);
  return h('div', {}, headline(),
    h('div', {class: 'tools'}, h('span', {role: 'group', 'aria-label': 'lanes'}, tab('by', 'node', 'by node', by === 'node'), tab('by', 'resource', 'by resource', by === 'resource')),
      h('span', {role: 'group', 'aria-label': 'time shown'}, [[15, '15 min'], [60, '1 hour'], [360, '6 hours']].map(([v, w]) => tab('range', v, w, range === v))),
      h('span', {class: 'soft'}, `Times are ${Intl.DateTimeFormat().resolvedOptions().timeZone}. Gaps are drawn wider than they were.${live.groups ? '' : ' Click a moment to see the cluster as it was.'}`)),
    by === 'node' ? tracks(range) : [lanes(rs.slice(0, 40), range), rs.length > 40 && h('p', {class: 'soft'}, `40 of ${count(rs.length)}: the worst, then those that moved last. Search to see others.`)],
    h('h2', {}, 'What happened ', h('small', {}, 'j and k go through it')),
    h('ol', {class: 'events'}, events.map(e => h('li', {class: unplanned(e) ? 'bad' : '', 'data-key': e.id, 'aria-current': e.id === id && 'true'},
      h('a', {class: 'when', href: e.id === id ? '#/timeline' : link('timeline', e.id)}, when(e.at), h('span', {class: 'hide'}, e.id === id ? ', hide what moved' : ', show what moved')),
      h('div', {}, h('p', {}, told(e), e.note && e.what !== 'balanced' && h('span', {class: 'soft'}, ' ', upper(e.note), '.')),
        e.id === id && [e.count > 0 && h('div', {class: 'scroll'}, moved(e)), !live.groups && h('button', {'data-do': 'then', 'data-t': Math.max(e.at, ...e.moves.map(m => m.at)) + 1}, 'Show the board at this moment')]),
      h('span', {class: 'soft'}, span((edge || Date.now()) - e.at), ' ago')))));
}

function moved(e) {
  const rest = e.moves.length < e.count && drm.read(live, `v1/history/${e.id}?limit=5000`, 1e9, e.count).value, moves = rest ? drm.past({entries: [rest]})[0].moves : e.moves;
  const top = moves.toSorted((a, b) => b.gap - a.gap), max = worst(e) || 1;
  return h('table', {class: 'moves'}, h('caption', {}, top.length > 12 ? `The 12 that were gone longest, of ${count(e.count)}` : 'What moved, longest gap first'),
    h('thead', {}, h('tr', {}, ['resource', 'from', 'to', 'nobody held it for', 'epoch'].map(t => h('th', {scope: 'col'}, t)))),
    h('tbody', {}, top.slice(0, 12).map(m => h('tr', {}, h('td', {}, resourceLink(m.key)), h('td', {}, m.from ?? ''), h('td', {}, m.to ?? ''),
      h('td', {}, m.gap_unknown ? 'an unknown time' : m.gap != null && [h('i', {class: 'bar', style: {width: m.gap / max * 90 + 'px'}}), span(m.gap)]), h('td', {class: 'soft'}, m.epoch)))));
}

// --- list ---

const typing = 400; // a search through everything is work for the node, so it waits until nobody has typed for so long
let typed = 0;
function table() {
  // Of very many resources only the node that serves the page knows all: here are those that somebody may have to look after.
  const few = c.groups && !query, asked = live.groups && query && (Date.now() < typed + typing ? {} : drm.read(live, `v1/board?q=${encodeURIComponent(query)}`, 5e3)), found = asked?.value?.resources.map(drm.short);
  const rs = (found ?? [...c.resources.values()].filter(asked ? () => false : match(query))).sort(grave), total = asked?.value?.matches ?? rs.length;
  return h('div', {}, h('div', {class: 'headline'}, h('h1', {}, asked && !found ? ['Looking for ', h('q', {}, query)] : query ? [`${many(total, 'resource')} match${total === 1 ? 'es' : ''} `, h('q', {}, query)] : few ? `${count(total)} of ${many(sum(c.groups), 'resource')} ${total === 1 ? 'is' : 'are'} in trouble or held by nobody` : `${many(total, 'resource')}, the worst first`),
    unknownStates(query).map(word => h('p', {class: 'warn', role: 'status'}, `Unknown state “${word}”: no resource has it, and the phases are pending, paused, running, troubled and done.`)),
    h('p', {class: 'soft'}, 'Search by id, or ', ['state:troubled', 'state:pending', 'state:paused', 'kind:webhook', 'node:' + (c.nodes[0]?.id ?? 'a')].map((q, i) => [i ? ', ' : '', h('a', {class: 'id', href: find(q)}, q)]), '. Enter opens the first.')),
    rs.length ? h('div', {class: 'scroll'}, h('table', {}, h('thead', {}, h('tr', {}, ['resource', 'phase', 'holder', 'since', 'reason'].map(t => h('th', {scope: 'col'}, t)))),
      h('tbody', {}, rs.slice(0, shown).map(r => h('tr', {'data-key': r.key}, h('th', {scope: 'row'}, h('a', {class: 'id', href: to(r)}, r.key)), h('td', {}, mark(tone(r)), state(r)), h('td', {}, r.holder ? nodeLink(r.holder) : '–'),
        h('td', {}, span(now() - r.since)), h('td', {class: 'soft'}, r.error ?? r.detail ?? '')))))) : asked && !found ? waits(asked) : h('p', {}, few ? 'Search for others.' : 'Nothing matches. Ids match anywhere, words are joined by “and”.'),
    rs.length > shown && h('button', {'data-do': 'more'}, `Show ${Math.min(500, rs.length - shown)} more`));
}

// --- one resource ---

const waits = a => h('p', {class: 'soft'}, a.error ? upper(a.error) : 'Asking…');
function resource(kind, id) {
  const key = `${kind}/${id}`, at = `v1/resources/${encodeURIComponent(kind)}/${encodeURIComponent(id)}`, version = live.resources.get(key)?.epoch + live.resources.get(key)?.state;
  const detail = drm.read(live, at, 5e3, version), d = detail.value;
  // Of very many resources the board knows only those that need somebody.
  const r = c.resources.get(key) ?? (live.groups && d && drm.short({...d, resource: key, reason: d.pending?.reason, detail: d.pending?.detail, error: d.last_error}));
  if (!r) return h('div', {class: 'headline'}, h('h1', {}, live.groups && !detail.error ? `Looking for ${key}…` : `No resource ${key}.`), h('p', {}, 'It may have been removed. ', h('a', {href: find(id)}, `Look for “${id}”`), '.'));
  const explained = drm.read(live, at + '/explain', 3e4, version), x = explained.value, told = drm.read(live, `v1/history?since=${drm.hours}h&moves=1000&resource=${encodeURIComponent(key)}`, 3e4, version);
  const log = drm.past(told.value).filter(e => e.at <= now()), past = holders(key, log).reverse(), errors = log.filter(e => e.what === 'trouble').reverse(), status = r.error && d?.status;
  const json = d?.spec && JSON.stringify(d.spec, null, 2).split(/(xxxxx)/).map(s => s === 'xxxxx' ? h('mark', {title: 'a secret; etcdctl shows it'}, s) : s);
  return h('div', {class: 'page'},
    h('div', {class: 'headline'}, h('p', {class: 'crumb'}, h('a', {href: find('kind:' + r.kind)}, r.kind)), h('h1', {class: 'id'}, r.id),
      h('p', {class: 'state ' + tone(r)}, mark(tone(r)), h('b', {}, state(r)), r.holder ? [' on ', nodeLink(r.holder)] : '', r.since ? ` for ${span(now() - r.since)}` : '', r.holder && h('span', {class: 'soft'}, `, epoch ${r.epoch}`)),
      r.phase === 'running' && !frozen && may('operate') && h('div', {class: 'acts'}, h('button', {'data-do': 'restart', 'data-r': key}, 'Restart…'))),
    r.error && h('section', {class: 'ail ' + tone(r)}, h('p', {}, upper(r.error)),
      status && h('p', {class: 'soft'}, `${many(status.attempts ?? 1, 'try', 'tries')} in vain since ${time(Date.parse(status.since))}`, Date.parse(status.next_try) > now() ? `; the next in ${span(Date.parse(status.next_try) - now())}` : ''),
      r.state === 'invalid' ? h('code', {}, cli.edit(r.key)) : may('operate') ? h('button', {'data-do': 'retry', 'data-r': r.key}, 'Try it now') : h('code', {}, cli.retry(r.key))),
    h('div', {class: 'columns'}, h('div', {},
      r.kind === 'webhook' && !frozen && letters(r, at),
      !frozen && renderMessages(r),
      h('section', {}, h('h2', {}, r.holder ? `Why ${r.holder} has it` : 'Why nobody has it'), !x ? waits(explained) : [h('p', {}, upper(x.why), '.'),
        h('div', {class: 'scroll', tabindex: 0, role: 'region', 'aria-label': 'what speaks for and against each node'}, h('table', {}, h('thead', {}, h('tr', {}, ['node', 'verdict', 'load beside it', 'weight'].map(t => h('th', {scope: 'col'}, t)))),
          h('tbody', {}, x.nodes.toSorted((a, b) => !!b.holds - !!a.holds || b.fits - a.fits).map(n => h('tr', {class: n.holds ? 'holds' : n.fits ? '' : 'no'}, h('th', {scope: 'row'}, nodeLink(n.node)),
            h('td', {}, h('span', {class: 'sign', 'aria-hidden': 'true'}, n.holds ? '●' : n.fits ? '○' : '×'), n.holds ? ['Holds it', !n.fits && `; would not be given it: ${n.against.join('; ')}`] : n.fits ? n.node === x.target ? 'Is to have it' : 'Could have it' : upper(n.against.join('; '))),
            h('td', {}, count(n.load), n.capacity != null && ` of ${count(n.capacity)}`), h('td', {}, n.weight))))))]),
      h('section', {}, h('h2', {}, 'Who has held it'), !told.value ? waits(told) : past.length ? [lanes([r], drm.hours * 60, log, true), h('div', {class: 'scroll', tabindex: 0, role: 'region', 'aria-label': 'who has held it'}, h('table', {}, h('thead', {}, h('tr', {}, ['since', 'holder', 'for', 'nobody held it for', 'because'].map(t => h('th', {scope: 'col'}, t)))),
        h('tbody', {}, past.slice(0, 30).map(m => h('tr', {class: unplanned(m.why) ? 'bad' : ''}, h('td', {}, when(m.at)), h('th', {scope: 'row'}, nodeLink(m.to)), h('td', {}, span((m.end ?? now()) - m.at)), h('td', {}, m.gap_unknown ? 'unknown' : m.gap == null ? '' : span(m.gap)),
          h('td', {}, m.why.what === 'began' ? 'not known: it was there before' : m.why.node ? [nodeLink(m.why.node), ' ', m.why.what] : plain(m.why.what)))))))] : h('p', {class: 'soft'}, 'Nobody yet.'))),
      h('div', {},
        r.holder && !frozen && rates(r),
        h('section', {}, h('h2', {}, 'Last errors'), errors.length ? h('ol', {class: 'events brief'}, errors.slice(0, 10).map(e => h('li', {}, h('span', {}, when(e.at)), h('p', {}, upper(e.note ?? ''))))) : h('p', {class: 'soft'}, 'None in the last hours.')),
        h('section', {}, h('h2', {}, 'Spec'), json ? h('pre', {tabindex: 0, role: 'region', 'aria-label': 'spec'}, json) : d ? h('p', {class: 'soft'}, upper(d.spec_error ?? '')) : waits(detail)))));
}

const readRates = r => drm.read(live, `v1/rates?resource=${encodeURIComponent(r.key)}`, 2e3, r.epoch);

// renderMessages shows the time of the last message and, on request, the messages as they arrive.
function renderMessages(r) {
  const {value, error} = r.holder ? readRates(r) : {}, last = Date.parse(value?.total.last_message);
  if (!value?.message_kinds?.includes(r.kind) && !tail.events.length && (value || !error)) return null;
  const summary = !r.holder ? 'No node holds the resource.' : error ? `Last message unknown: ${error}.`
    : last ? ['Last message ', ago(last), ', at ', when(last), '.'] : 'No message since this run started.';
  const renderEvent = e => h('li', {'data-key': e.id}, h('span', {class: 'soft'}, time(e.at)), h(e.notice ? 'em' : 'code', {}, e.text));
  return h('section', {class: 'messages', 'data-key': 'messages'}, h('h2', {}, 'Messages'), h('p', {}, summary),
    h('div', {class: 'acts'}, 'tail' in drm.served ? h('button', {'data-do': 'tail', 'data-r': r.key}, tail.isOpen() ? 'Stop' : 'Show live messages') : [h('code', {}, cli.tail(r.key)), signIn()]),
    tail.events.length > 0 && h('ol', {tabindex: 0, 'aria-label': 'messages, newest first'}, tail.events.map(renderEvent)));
}

// What is shown of rates is what came since the view was opened: holders keep none.
const samples = {key: '', all: []};
function rates(r) {
  const asked = readRates(r), rate = asked.value?.total[r.kind === 'webhook' ? 'deliveries' : 'messages'];
  if (samples.key !== r.key) Object.assign(samples, {key: r.key, all: [], last: 0});
  if (rate != null && asked.at !== samples.last) { samples.last = asked.at; samples.all = [...samples.all, rate].slice(-90); }
  if (rate == null) return null;
  const list = samples.all, top = Math.max(1, ...list) * 1.15;
  return h('section', {}, h('h2', {}, r.kind === 'webhook' ? 'Deliveries' : 'Messages', ' a second ', h('small', {}, rate.toFixed(rate < 10 ? 1 : 0))),
    list.length > 2 && [h('svg', {class: 'spark', viewBox: '0 0 300 70', preserveAspectRatio: 'none', role: 'img', 'aria-label': `${rate.toFixed(1)} a second now, at most ${Math.max(...list).toFixed(1)} since this was opened`},
      h('path', {d: `M0 70${list.map((v, i) => `L${i / (list.length - 1) * 300} ${70 - v / top * 66}`).join('')}L300 70Z`})), h('p', {class: 'soft ends'}, h('span', {}, `${span(list.length * 2e3)} ago`), h('span', {}, 'now'))]);
}

const ref = event => event.split('~').slice(1).join('/') || event; // as people call it: without its place in the log
function letters(r, at) {
  const asked = drm.read(live, at + '/deliveries?state=sending,waiting,in_doubt,dead', 3e3, r.state), l = asked.value;
  if (!l) return h('section', {}, h('h2', {}, 'Events on their way'), waits(asked));
  const steps = [['backlog', l.backlog ?? 0, 'in the log, not taken up'], ['sending', l.counts.sending, 'on their way'], ['waiting', l.counts.waiting, 'tried again later'], ['in_doubt', l.counts.in_doubt, 'may have arrived'], ['dead', l.counts.dead, 'given up']];
  const act = (what, choice, words, title) => h('button', {'data-do': 'settle', 'data-what': what, 'data-r': r.key, 'data-choice': JSON.stringify(choice), 'aria-label': `${words} ${title}`}, words);
  const both = (choice, more, title) => may('operate') && ['replay', 'drop'].map(what => act(what, choice, upper(what) + more, title));
  return h('section', {}, h('h2', {}, 'Events on their way'),
    h('dl', {class: 'flow'}, steps.map(([s, v, words]) => h('div', {class: v ? s : 'none'}, h('dt', {}, plain(s)), h('dd', {}, count(v ?? 0)), h('dd', {class: 'soft'}, words)))),
    ['in_doubt', 'dead', 'waiting'].map(s => { const es = l.events.filter(e => e.state === s), n = l.counts[s]; return es.length > 0 && h('div', {class: 'letters', 'data-key': s},
      h('h3', {}, {in_doubt: 'In doubt: the receiver may have these. Ask it, then decide', dead: 'Dead letters', waiting: 'Waiting for the next try'}[s], n > 1 && both({all: s}, ` all ${count(n)}`, plain(s))),
      h('ul', {}, es.slice(0, 50).map(e => h('li', {'data-key': e.event}, h('b', {class: 'id'}, ref(e.event)), h('span', {}, upper(e.reason ?? ''), h('small', {class: 'soft'}, e.since && ` ${ago(Date.parse(e.since))}, `, many(e.attempts, 'try', 'tries'))),
        h('span', {class: 'acts'}, both({events: [e.event]}, '', ref(e.event)))))));}),
    !l.events.length && h('p', {class: 'soft'}, 'Nothing waits for a person.'));
}

// --- one node ---

function nodePage(id) {
  const n = drm.node(c, id);
  if (!n) return h('div', {class: 'headline'}, h('h1', {}, `No node ${id}.`), h('p', {}, 'The nodes are ', c.nodes.map((n, i) => [i ? ', ' : '', nodeLink(n.id)]), '.'));
  const mine = c.groups ? [] : all().filter(r => r.holder === id).sort(grave), due = drm.part(c, n), here = n.state !== 'gone', drain = here && n.cordon?.drain;
  const e = drain && c.history.findLast(e => e.what === 'drained' && e.node === id), went = e ? flows(e).filter(f => f.from === id && f.to) : [], moved = went.reduce((k, f) => k + f.count, 0);
  const nowhere = e ? e.moves.filter(m => c.resources.has(m.key) && tone(c.resources.get(m.key)) === 'nobody').length : 0, done = drain && n.draining && !nowhere;
  const button = (what, words) => h('button', {'data-do': what, 'data-node': id, class: what === 'drain' ? 'careful' : ''}, words), offers = here && !past() && (n.cordon ? [['uncordon', drain && n.held ? 'Stop draining' : 'Uncordon']] : [['drain', 'Drain…'], ['cordon', 'Cordon…']]);
  return h('div', {class: 'page'},
    h('div', {class: 'headline'}, h('p', {class: 'crumb'}, h('a', {href: '#/board'}, n.zone ? 'zone ' + n.zone : 'board')), h('h1', {class: 'id'}, id),
      h('p', {class: 'state'}, h('b', {}, here ? says(n) : 'gone'), n.cordon && n.at ? `, since ${time(n.at)}` : '', `. It holds ${many(n.held, 'resource')}`, n.state === 'ready' ? `; its part of the load is ${due.toFixed(due < 60 ? 1 : 0)}, it bears ${count(n.load)}${n.capacity != null ? ` and has room for ${count(n.capacity - n.load)} more` : ''}.` : '.'),
      offers && h('div', {class: 'acts'}, may('operate') ? offers.map(o => button(...o)) : [offers.map(([what]) => h('code', {}, cli[what](id))), signIn()])),
    drain && h('section', {class: 'drain', 'aria-live': 'polite'}, h('h2', {}, n.held ? `${count(n.held)} of ${count(moved + n.held)} still here` : nowhere ? `Nothing left here, but ${count(nowhere)} of it nowhere else yet` : done ? 'Empty. Safe to switch off.' : 'Nothing left here; waiting for the node to say that nothing more comes'),
      moved + n.held > 0 && h('div', {class: 'progress'}, n.held > 0 && h('span', {class: 'here', style: {'flex-grow': n.held}}, h('b', {}, count(n.held)), 'still here'), went.map(f => h('span', {'data-key': f.to, style: {'flex-grow': f.count}}, h('b', {}, count(f.count)), f.to))),
      h('p', {class: 'soft'}, !n.held && done ? 'The node runs on, empty, and is given nothing until you uncordon it. That also holds over a restart.' : `Each is stopped here before it starts there. What no other node can take runs on here.${e?.gap ? ` Longest gap so far ${span(worst(e))}.` : ''}`)),
    h('div', {class: 'columns'}, h('section', {}, h('h2', {}, 'What it holds ', h('small', {}, count(n.held))), mine.length ? h('div', {class: 'scroll', tabindex: 0, role: 'region', 'aria-label': 'what it holds'}, h('table', {}, h('thead', {}, h('tr', {}, ['resource', 'phase', 'here for', 'came from'].map(t => h('th', {scope: 'col'}, t)))),
        h('tbody', {}, mine.slice(0, 50).map(r => h('tr', {'data-key': r.key}, h('th', {scope: 'row'}, h('a', {class: 'id', href: to(r)}, r.key)), h('td', {}, mark(tone(r)), state(r)), h('td', {}, r.moved ? span(now() - r.moved) : ''), h('td', {}, r.from ? `${r.from}${r.gap ? `, ${span(r.gap)}` : ''}` : '')))))) : !n.held && h('p', {class: 'soft'}, 'Nothing.'),
        n.held > mine.slice(0, 50).length && h('p', {}, h('a', {href: find('node:' + id)}, `All ${count(n.held)}`))),
      h('div', {}, h('section', {}, h('h2', {}, 'What happened to it'), h('ol', {class: 'events brief'}, c.history.filter(e => e.node === id).reverse().slice(0, 8).map(e => h('li', {class: unplanned(e) ? 'bad' : ''}, h('a', {class: 'when', href: link('timeline', e.id)}, when(e.at)), h('p', {}, told(e)))))),
        n.address && h('section', {}, h('h2', {}, 'Facts'), h('dl', {class: 'facts'}, [['address', n.address], ['version', n.version], ['weight', n.weight], ['capacity', n.capacity ?? 'no limit'], ['ttl', n.ttl], ['labels', Object.entries(n.labels).map(p => p.join('=')).join(', ')], ['kinds', n.kinds.join(', ')]].filter(f => f[1]).map(([k, v]) => [h('dt', {}, k), h('dd', {class: 'id'}, v)]))))),
    h('section', {}, h('h2', {}, 'The last hour'), tracks(60, true)));
}

// --- asking before something is done ---

const dialog = $('dialog');
const plate = () => c.environment && h('p', {class: 'plate'}, c.environment);
const signIn = () => drm.served.known == null && h('a', {href: '?sign-in' + location.hash}, 'Sign in to do it here');
function ask(title, body, words, then, command) {
  const typed = c.colour === 'red' && words.startsWith('Drain') ? title.split(' ')[1] : '';
  const form = h('form', {method: 'dialog'}, plate(), h('h2', {id: 'asked'}, title), body,
    typed && h('label', {}, `This is ${c.environment}. Type ${typed} to go on`, h('input', {name: 'typed', autocomplete: 'off', required: true, pattern: typed.replace(/[.*+?^${}()|[\]\\/]/g, '\\$&'), spellcheck: 'false'})),
    command && h('code', {}, command('')), h('div', {class: 'acts'}, h('button', {value: 'yes', class: 'main'}, words), h('button', {value: 'no', formnovalidate: true}, 'Leave it')));
  dialog.replaceChildren(form);
  const reason = $('[name=reason]', form);
  form.oninput = () => { if (command) $('code', form).textContent = command(reason?.value); };
  dialog.returnValue = 'no';
  dialog.onclose = () => { if (dialog.returnValue === 'yes') go(() => then(reason?.value)); draw(); };
  dialog.showModal();
  (reason ?? $('[value=no]', form)).focus();
}
const why = () => h('label', {}, 'Why, for others to see', h('input', {name: 'reason', autocomplete: 'off'}));
// go does something at the node, and says so if it can't be done.
async function go(act) {
  try { await act(); } catch (e) {
    dialog.replaceChildren(h('form', {method: 'dialog'}, h('h2', {id: 'asked'}, 'It was not done'), h('p', {}, upper(e.message), '.'), h('div', {class: 'acts'}, h('button', {class: 'main'}, 'Close'))));
    dialog.onclose = null;
    if (!dialog.open) dialog.showModal();
  }
  drm.forget();
  changed();
}
const at = node => `v1/nodes/${encodeURIComponent(node)}/`, of = key => `v1/resources/${key.split('/').map(encodeURIComponent).join('/')}/`;

const acts = {
  pause() { if (frozen) { c = d = live; frozen = edge = missed = 0; } else { c = d = copy(live); frozen = edge = Date.now(); } },
  then: v => go(async () => { await look(Number(v.t)); location.hash = '#/board'; }),
  theme() { const next = {'': 'dark', dark: 'light', light: ''}[kept('theme') ?? '']; kept('theme', next); dress(); },
  by(d) { by = d.v; if (by === 'resource') go(() => drm.whole(live)); }, range: d => { range = Number(d.v); }, more: () => { shown += 500; }, filter: d => { query = query === d.q ? '' : d.q; $('#q').value = query; },
  retry: d => go(async () => {
    if (!(await drm.ask(of(d.r) + 'retry', {})).retried) throw new Error('its holder has not written down yet that it is in trouble; try again in a moment');
  }),
  restart: d => ask(`Restart ${d.r}`, h('p', {}, 'The resource stops gracefully and reconnects on the same node.'), 'Restart', () => drm.ask(of(d.r) + 'restart', {}), () => cli.restart(d.r)),
  tail: d => tail.isOpen() ? tail.close() : tail.open(of(d.r) + 'tail', changed),
  kill: d => go(() => drm.ask(at(d.node) + 'kill', {})),
  copy() { navigator.clipboard?.writeText($('#command').textContent); $('#copied').textContent = 'copied'; setTimeout(() => $('#copied').textContent = 'copy', 1500); },
  'open-cell': () => { const r = cursor && fields.get(cursor.node)?.cells[cursor.i]?.[0]; if (r) location.hash = r.count ? find(`node:${r.holder} kind:${r.kind} state:${r.phase}`) : to(r); },
  cordon: d => ask(`Cordon ${d.node}`, [h('p', {}, 'It keeps what it holds and is given nothing more.'), why()], `Cordon ${d.node}`, reason => drm.ask(at(d.node) + 'cordon', {reason}), reason => cli.cordon(d.node, reason)),
  uncordon: d => go(() => drm.ask(at(d.node) + 'uncordon', {})),
  drain: d => go(async () => {
    const {held, to, bound} = await drm.ask(at(d.node) + 'drain', {dry_run: true}), stuck = bound ?? [];
    ask(`Drain ${d.node}`, [h('p', {}, held ? [`Its ${many(held, 'resource')} go elsewhere: `, Object.entries(to).map(([id, k], i) => `${i ? ', ' : ''}${count(k)} to ${id}`), '. Each is stopped here before it starts there.'] : 'It holds nothing, and is given nothing more.'),
      stuck.length > 0 && h('p', {class: 'warn'}, `${many(stuck.length, 'resource')} can go nowhere else and will run on here: ${stuck.slice(0, 3).map(p => `${p.kind}/${p.id}`).join(', ')}. ${upper(stuck[0].detail)}.`), why()],
      `Drain ${d.node}`, reason => drm.ask(at(d.node) + 'drain', {reason, force: stuck.length > 0}), reason => cli.drain(d.node, reason, stuck.length > 0));
  }),
  settle: d => go(async () => {
    const choice = JSON.parse(d.choice), plan = await drm.ask(of(d.r) + d.what, {...choice, dry_run: true}), n = plan.events.length, words = upper(d.what), doubt = plan.events.some(e => e.state === 'in_doubt');
    ask(`${words} ${n === 1 ? ref(plan.events[0].event) : many(n, 'event')}`, h('p', {}, d.what === 'replay' ? (doubt ? 'The receiver may have this already: then it gets it twice, under the same webhook-id.' : 'It is sent now, whatever was answered before.') : 'It is not sent again. It stays in the log, so that you can replay it later.'),
      words, () => drm.ask(of(d.r) + d.what, choice), () => cli.settle(d.what, d.r, {all: choice.all, event: choice.events?.[0]}));
  }),
  help() {
    const keys = [['/', 'search'], ['b', 'board'], ['t', 'timeline'], ['l', 'list'], ['j k', 'next and previous event or row'], ['p', 'pause'], ['c', 'copy the command line'], ['?', 'this']];
    dialog.replaceChildren(h('form', {method: 'dialog'}, h('h2', {id: 'asked'}, 'Keys'), h('dl', {class: 'facts'}, keys.map(([k, v]) => [h('dt', {}, h('kbd', {}, k)), h('dd', {}, v)])),
      h('label', {class: 'check'}, h('input', {type: 'checkbox', id: 'keys', checked: kept('keys') !== 'off'}), 'Single keys do this'), h('div', {class: 'acts'}, h('button', {class: 'main'}, 'Close'))));
    dialog.onclose = () => kept('keys', $('#keys').checked ? 'on' : 'off');
    dialog.showModal();
  },
};

// --- drawing ---

const views = {board, timeline, list: table, resource, node: nodePage};
const commands = {
  board: cli.overview, timeline: cli.history, list: () => cli.search(query, [...new Set(all().map(r => r.kind))]),
  resource: (kind, id) => cli.explain(`${kind}/${id}`), node: id => drm.node(c, id)?.cordon ? cli.uncordon(id) : cli.drain(id),
};
const places = new Map();

function dress() {
  const theme = kept('theme') ?? '';
  document.documentElement.dataset.theme = theme;
  $('#theme').textContent = theme || 'auto';
}

function draw() {
  if (!live.loaded && !live.failing) return; // what the node has written is there meanwhile
  tally(c);
  let [name, ...rest] = route();
  if (name.startsWith('list?')) { query = [name.slice(5), ...rest].join('/'); name = 'list'; rest = []; if (document.activeElement !== $('#q')) $('#q').value = query; }
  if (!views[name]) name = 'board';
  const view = $('#view');
  morph(view, h('main', {id: 'view', tabindex: -1, 'data-view': name}, outage(), live.loaded ? views[name](...rest) : headline()));
  paint();
  fly();
  for (const a of document.querySelectorAll('nav a')) a.toggleAttribute('aria-current', a.hash === '#/' + name);
  const bad = sum(all().filter(r => tone(r) === 'nobody')), old = !frozen && drm.silent(live);
  document.title = [`${old ? 'no news · ' : c.outage ? 'no etcd · ' : bad ? `(${bad}) ` : ''}${['resource', 'node'].includes(name) ? rest.at(-1) : name}`, c.environment, 'drm'].filter(Boolean).join(' · ');
  $('#pause').textContent = past() ? `${time(frozen)}, back to now` : frozen ? `paused at ${time(frozen)}` + (missed ? `, ${missed} since` : '') : old ? 'no news' : c.outage ? 'no etcd' : 'live';
  document.documentElement.classList.toggle('past', past());
  document.documentElement.classList.toggle('old', !!old || !!c.outage);
  $('#pause').setAttribute('aria-pressed', String(!!frozen));
  $('#command').textContent = commands[name](...rest);
  const kills = $('#kill');
  if (kills) morph(kills, h('span', {id: 'kill', class: 'js'}, 'kill the worker of ', live.nodes.filter(n => n.state !== 'gone').map(n => h('button', {'data-do': 'kill', 'data-node': n.id}, n.id))));
  $('#seen').textContent = past() ? `as it was at ${time(frozen)}` : `as ${c.self} sees it, ${zone(now()) ? `${time(now(), false)} here, ` : ''}${utc(now())}`;
}

// A cell that has come from another node is seen to come from there.
function fly() {
  const calm = matchMedia('(prefers-reduced-motion: reduce)').matches;
  for (const e of document.querySelectorAll('.cell[data-at]')) {
    const b = e.getBoundingClientRect(), was = places.get(e.dataset.key), is = {at: e.dataset.at, x: b.x + scrollX, y: b.y + scrollY};
    if (was && was.at !== is.at && !calm) e.animate([{transform: `translate(${was.x - is.x}px, ${was.y - is.y}px)`, zIndex: 2}, {transform: 'none', zIndex: 2}], {duration: 700, easing: 'cubic-bezier(.3,0,.1,1)'});
    places.set(e.dataset.key, is);
  }
}

let due = 0;
function changed() { if (frozen) missed++; due ||= requestAnimationFrame(() => { due = 0; draw(); }); }

document.addEventListener('click', e => {
  const b = e.target.closest('[data-do]');
  if (b) { acts[b.dataset.do](b.dataset); draw(); }
  else if (hover && e.target.closest('.tracks')) { const t = hover; go(() => look(t)); }
});
document.addEventListener('pointermove', e => {
  const box = e.target.closest?.('.field'), svg = e.target.closest?.('#view .tracks');
  if (box) {
    const f = fields.get(box.dataset.node), b = $('canvas', box).getBoundingClientRect(), col = Math.floor((e.clientX - b.x) / f.size);
    point(box.dataset.node, col < f.across ? Math.floor((e.clientY - b.y) / f.size) * f.across + col : -1, e.clientX, e.clientY);
  } else if (!$('#tip').hidden && document.activeElement?.className !== 'field') point();
  const s = svg?.dataset, was = hover;
  hover = s ? Number(s.begin) + (e.clientX - svg.getBoundingClientRect().x - s.left) / s.width * (s.end - s.begin) : null;
  if (s && (hover < s.begin || hover > s.end)) hover = null;
  if (hover !== was) changed();
});
document.addEventListener('focusout', e => { if (e.target.className === 'field') point(); });

const step = by => {
  const items = [...document.querySelectorAll('.events .when, tbody th a')], i = items.indexOf(document.activeElement);
  items[Math.min(items.length - 1, Math.max(0, i + by))]?.focus();
};
const keys = {'/': () => $('#q').focus(), b: () => location.hash = '#/board', t: () => location.hash = '#/timeline', l: () => location.hash = '#/list', p: () => acts.pause(), c: () => acts.copy(), '?': () => acts.help(), j: () => step(1), k: () => step(-1)};
document.addEventListener('keydown', e => {
  if (e.target.className === 'field') {
    const f = fields.get(e.target.dataset.node), i = cursor?.node === e.target.dataset.node ? cursor.i : -1, step = {ArrowRight: 1, ArrowLeft: -1, ArrowDown: f.across, ArrowUp: -f.across}[e.key];
    if (step) { e.preventDefault(); const next = Math.min(f.cells.length - 1, Math.max(0, i + step)), b = e.target.getBoundingClientRect(); point(e.target.dataset.node, next, b.x + next % f.across * f.size, b.y + Math.floor(next / f.across) * f.size); return; }
  }
  if (e.target.id === 'q') { if (e.key === 'Escape') { query = e.target.value = ''; e.target.blur(); draw(); } return; }
  if (e.ctrlKey || e.metaKey || e.altKey || dialog.open || e.target.matches('input, textarea') || kept('keys') === 'off' || !keys[e.key]) return;
  e.preventDefault();
  keys[e.key]();
  draw();
});
$('#q').addEventListener('input', e => {
  query = e.target.value.trim();
  typed = Date.now();
  if (live.groups) setTimeout(draw, typing + 10);
  shown = 100;
  if (!['board', 'timeline', ''].includes(route()[0])) history.replaceState(null, '', find(query));
  draw();
});
$('#search').addEventListener('submit', e => {
  e.preventDefault();
  const hits = all().filter(match(query)).sort(grave), n = drm.node(c, query);
  e.target.q.blur();
  const one = n ? link('node', n.id) : hits.length === 1 || route()[0].startsWith('list') && hits.length ? to(hits[0]) : '';
  location.hash = one || find(query);
  if (one) query = e.target.q.value = ''; // it was found
});
let shownView = '';
addEventListener('hashchange', () => {
  const view = route()[0].split('?')[0], same = view === shownView && view === 'timeline'; // there, only another event was picked
  shownView = view;
  tail.reset();
  hover = null;
  point();
  draw();
  if (same) return;
  scrollTo(0, 0);
  if (!$('#q').matches(':focus')) $('#view').focus({preventScroll: true});
});
addEventListener('resize', changed);
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', changed);
setInterval(() => { if (!frozen && !document.hidden) changed(); }, 1000);

document.documentElement.classList.add('live');
dress();
const before = new URLSearchParams(location.search).get('after'); // the node whose page this one goes on from
if (before) {
  history.replaceState(null, '', location.pathname + location.hash);
  $('#tip').replaceChildren(`${before} stopped answering. This is ${live.self}'s page.`);
  $('#tip').hidden = false;
  $('#tip').className = 'moved';
}
draw();
