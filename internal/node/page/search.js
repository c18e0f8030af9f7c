// Classification of resources, and the search syntax.
import {served} from './api.js';
import {describePhase} from './components.js';
import {second} from './format.js';
import {findNode, listResources} from './model.js';
import {now, state} from './state.js';

// A tone is the colour and marker with which a resource is drawn. Each tone has its own shape and lightness, so it can
// be recognized without colour. The keys are also CSS classes.
export const toneLabels = {
  well: 'healthy',
  moving: 'just moved',
  trouble: 'troubled',
  over: 'needs a fix',
  nobody: 'unassigned',
  paused: 'paused',
  unknown: 'unknown',
};

// toneQueries has, for each tone, the search that finds exactly the resources of that tone.
export const toneQueries = {
  well: 'state:running,done,pending,-moving,-nobody',
  moving: 'state:moving',
  trouble: 'state:troubled,-nobody,-over',
  over: 'state:over',
  nobody: 'state:nobody',
  paused: 'state:paused',
  unknown: 'state:unknown',
};

const toneRanks = {nobody: 0, over: 1, trouble: 2, paused: 3, unknown: 3, moving: 4, well: 4};
const statesThatNeedFix = new Set(['quarantined', 'disabled', 'auth_failed', 'invalid']);

export function toneOf(resource) {
  if (resource.phase === 'unknown' || resource.phase === 'paused') return resource.phase;
  if (!resource.holder) return 'nobody';
  if (resource.phase === 'troubled') return statesThatNeedFix.has(resource.state) ? 'over' : 'trouble';
  return resource.phase === 'running' && resource.from && now() - resource.movedAt < 30 * second ? 'moving' : 'well';
}

export const isAlarming = tone => toneRanks[tone] <= toneRanks.trouble;
export const isUnassigned = resource => toneOf(resource) === 'nobody';
export const isFailing = resource => resource.holder && resource.error && resource.phase === 'troubled';
export const failingQuery = 'state:troubled,-nobody'; // finds the resources for which isFailing holds

// compareSeverity sorts the most urgent resources first.
export const compareSeverity = (a, b) => toneRanks[toneOf(a)] - toneRanks[toneOf(b)];

const inPhase = phase => resource => resource.phase === phase;

// stateGroups has the search words that select by more than the recorded state. It must agree with stateGroups in
// internal/control/filter.go.
const stateGroups = new Map(
  Object.entries({
    pending: inPhase('pending'),
    paused: inPhase('paused'),
    running: inPhase('running'),
    done: inPhase('done'),
    unknown: inPhase('unknown'),
    troubled: ({phase, holder, reason}) => phase === 'troubled' || (phase === 'pending' && !holder && reason !== 'waiting'),
    invalid: resource => [resource.state, resource.recorded_state, resource.reason].includes('invalid'),
    nobody: isUnassigned,
    moving: resource => toneOf(resource) === 'moving',
    over: resource => toneOf(resource) === 'over',
  }),
);

const stateSynonyms = new Map(Object.entries({held: 'running', well: 'running', trouble: 'troubled'}));

const hasState = (resource, word) =>
  stateGroups.get(stateSynonyms.get(word) ?? word)?.(resource) ?? resource.recorded_state?.toLowerCase() === word;

// matchesStates reports whether resource has one of the states in words, and none of those that begin with a hyphen.
function matchesStates(resource, words) {
  const included = words.filter(word => !word.startsWith('-'));
  const isExcluded = words.some(word => word.startsWith('-') && hasState(resource, word.slice(1)));
  return !isExcluded && (!included.length || included.some(word => hasState(resource, word)));
}

// findUnknownStates returns the states in query that are not built in and that no resource has.
export function findUnknownStates(query) {
  const terms = [...query.toLowerCase().matchAll(/(?:^|\s)(?:state|phase):(\S+)/g)];
  return terms
    .flatMap(term => term[1].split(','))
    .map(word => word.replace(/^-/, ''))
    .filter(word => !served.states.split(' ').includes(word))
    .filter(word => !listResources(state.cluster).some(resource => hasState(resource, word)));
}

// compileQuery returns a function that reports whether a resource matches all terms of query.
export function compileQuery(query) {
  const terms = query.toLowerCase().split(/\s+/).filter(Boolean);
  return resource => terms.every(term => matchesTerm(resource, term));
}

function matchesTerm(resource, term) {
  const [, field, value] = term.match(/^(kind|state|phase|node|id|zone):(.*)$/) ?? [];
  const holder = (resource.holder ?? 'nobody').toLowerCase();
  switch (field) {
    case 'kind':
    case 'id':
      return resource[field].toLowerCase().startsWith(value);
    case 'node':
      return holder === value;
    case 'zone':
      return resource.holder && findNode(state.cluster, resource.holder)?.zone.toLowerCase() === value;
    case 'state':
    case 'phase':
      return matchesStates(resource, value.split(','));
  }
  return holder === term || describeRow(resource).toLowerCase().includes(term);
}

// describeRow returns the words of a resource's row in the list, with its state also as the API spells it. It must
// agree with describeRow in internal/control/filter.go.
function describeRow(resource) {
  const phase = describePhase(resource);
  const reason = resource.error ?? resource.detail;
  return [resource.key, phase, phase.replace(/(?<!:) /g, '_'), resource.holder, reason].join(' ');
}
