// The warning that every view shows while the page receives no updates, and the ways out of that.
import {served} from './api.js';
import {renderMarker, signInURL} from './components.js';
import {nodeURL} from './data.js';
import {el} from './dom.js';
import {formatElapsed, formatTime} from './format.js';
import {isRewound, live, outdatedSince, state} from './state.js';

// describeConnection returns a short warning if the page's data is not current, or else ''.
export function describeConnection() {
  if (live.refusedAt) return 'no access';
  if (outdatedSince()) return 'no updates';
  return state.cluster.outage ? 'no etcd' : '';
}

// describePastTime returns the beginning of a statement about data that is not current, such as "At 14:05:00: ".
export function describePastTime() {
  const time = isRewound() ? state.frozenAt : outdatedSince();
  return time ? `At ${formatTime(time)}: ` : '';
}

export function renderConnectionWarning() {
  if (!outdatedSince() && !live.refusedAt) return null;
  const silence = formatElapsed(Date.now() - (live.lastContact || live.failingSince));
  return el(
    'p',
    {class: 'silent outdated', role: 'alert', 'data-key': 'outdated'},
    renderMarker('trouble'),
    `No updates for ${silence}: ${live.failure || `${live.self} is not responding`}. `,
    'The data below may be out of date. ',
    renderRemedy(),
  );
}

function renderRemedy() {
  const {refusedAt, standby} = live;
  if (refusedAt) return el('a', {href: signInURL()}, served.user ? 'Sign in again' : 'Sign in');
  const link = standby && el('a', {href: nodeURL(standby) + signInURL()}, `sign in at ${standby.id}`);
  return ['Reconnecting…', 'token' in served && link && [' You can also ', link, ', which responds.']];
}
