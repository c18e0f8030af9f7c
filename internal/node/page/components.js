// Links, tables and other small elements that several views use.
import {served} from './api.js';
import {el} from './dom.js';
import {capitalize, differsFromUTC, formatTime, formatUTC, replaceUnderscores} from './format.js';
import {live} from './state.js';

export const viewURL = (...segments) => '#/' + segments.map(encodeURIComponent).join('/');
export const resourceURL = resource => viewURL('resource', resource.kind, resource.id);
export const searchURL = query => '#/list?' + encodeURIComponent(query);

export const renderNodeLink = id => (id ? el('a', {class: 'id', href: viewURL('node', id)}, id) : 'no node');

export function renderResourceLink(key) {
  const [kind, ...id] = key.split('/');
  return el('a', {class: 'id', href: viewURL('resource', kind, id.join('/'))}, key);
}

// signInURL returns the address that makes the browser prompt for a token, and then leads back to the current view.
export const signInURL = () => '?sign-in' + location.hash;

export const renderSignInLink = () => served.known == null && el('a', {href: signInURL()}, 'Sign in to do this here');

export const renderMarker = tone => el('i', {class: 'mark ' + tone, 'aria-hidden': 'true'});

// renderUTC follows a local time that differs from UTC, for comparison with logs.
export const renderUTC = time => differsFromUTC(time) && el('small', {class: 'utc'}, formatUTC(time));

export const renderTime = time => [formatTime(time), renderUTC(time)];

export const renderNote = (...content) => el('p', {class: 'soft'}, content);

// renderLoading stands in for a readCached response that has no value yet.
export function renderLoading({error}) {
  if (live.failingSince) return renderNote('Unknown while the page receives no updates.');
  return renderNote(error ? capitalize(error) : 'Loading…');
}

export const renderSection = (title, ...content) => el('section', {}, el('h2', {}, title), content);

export const renderTableHead = columns =>
  el(
    'thead',
    {},
    el(
      'tr',
      {},
      columns.map(name => el('th', {scope: 'col'}, name)),
    ),
  );

// renderTable returns a table that scrolls sideways on narrow screens. With a label, the keyboard can scroll it too.
export function renderTable({label, columns, rows}) {
  const region = label && {tabindex: 0, role: 'region', 'aria-label': label};
  return el('div', {class: 'scroll', ...region}, el('table', {}, renderTableHead(columns), el('tbody', {}, rows)));
}

// describePhase returns a resource's phase, followed by the state that its holder reports if that adds information.
export function describePhase({holder, phase, state}) {
  return holder && ![phase, 'held', 'running'].includes(state) ? `${phase}: ${replaceUnderscores(state)}` : phase;
}

const maxRepeatedReason = 120; // characters, as in page.go

// abridgeReasons returns each resource's reason, or a reference to an earlier resource that has the same long reason.
export function abridgeReasons(resources) {
  const first = new Map();
  return resources.map(({key, error, detail}) => {
    const reason = error ?? detail ?? '';
    if (first.has(reason)) return `same as ${first.get(reason)}`;
    if (reason.length > maxRepeatedReason) first.set(reason, key);
    return reason;
  });
}

export const describeNodeState = node => node.state + (node.cordon?.reason ? `: ${node.cordon.reason}` : '');
