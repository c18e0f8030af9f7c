// Requests to the HTTP API of the node that serves the page.
import {second} from './format.js';

// served holds the data- attributes of index.html, which describe the node, the user and the user's permissions.
export const served = document.documentElement.dataset;

// root is the API's base URL, including a reverse proxy's sub-path. It is absolute because browsers refuse relative
// URLs on a page whose own URL contains credentials.
export const root = location.origin + location.pathname.replace(/[^/]*$/, '');

let isReadOnly = () => false;

// forbidChangesWhile registers the condition under which the page neither offers nor sends changes to the cluster.
export function forbidChangesWhile(condition) {
  isReadOnly = condition;
}

// mayChange reports whether the page offers the changes that need one of permissions.
const mayChange = (...permissions) => !isReadOnly() && served.may.split(',').some(name => permissions.includes(name));
export const mayOperate = () => mayChange('operate');
export const mayPause = () => mayChange('operate', 'put');

export const nodePath = id => `v1/nodes/${encodeURIComponent(id)}`;
export const resourcePath = key => `v1/resources/${key.split('/').map(encodeURIComponent).join('/')}`;
export const schedulePath = name => `v1/schedules/${encodeURIComponent(name)}`;

// Refusal is the error of a request whose credentials the node doesn't accept, or which lacks a permission.
export class Refusal extends Error {}

// request sends a request, by default a GET or, with a body, a POST, and returns the decoded response. If the node
// rejects the request, it throws the node's error message. It also throws if the response breaks off.
export async function request(path, body, method = body ? 'POST' : 'GET') {
  if (method !== 'GET' && isReadOnly()) throw new Error('the page doesn’t show the present, so it changes nothing');
  const response = await fetch(root + path, {
    signal: AbortSignal.timeout(30 * second),
    method,
    headers: {'X-Requested-With': 'XMLHttpRequest'}, // a 401 then makes the browser show no prompt
    ...(body && {body: JSON.stringify(body)}),
  });
  // A browser forgets a token that was refused once, and the node may then admit it as anonymous.
  const isSignedOut = served.user && response.headers.get('Drm-Client') === 'anonymous';
  if (response.status === 401 || isSignedOut) {
    throw new Refusal(served.user ? `the sign-in of ${served.user} is no longer valid` : 'the node requires a sign-in');
  }
  if (response.ok) return response.status === 204 ? {} : response.json();
  const {error} = await response.json().catch(() => ({error: `${response.status} ${response.statusText}`}));
  throw response.status === 403 ? new Refusal(error) : new Error(error);
}

const cache = new Map();

// readCached returns the latest response for path as {value, error, fetchedAt, receivedAt}, without waiting. Until the
// first response arrives there is neither a value nor an error. An error leaves the previous value, whose time is
// receivedAt. If the response is older than maxAge or belongs to another version, readCached refreshes it in the
// background and then calls cluster.onChange.
export function readCached(cluster, path, maxAge, version) {
  if (!cache.has(path)) cache.set(path, {fetchedAt: 0});
  const entry = cache.get(path);
  const isOutdated = Date.now() - entry.fetchedAt > maxAge || entry.version !== version;
  if (isOutdated && !entry.loading && !cluster.failingSince) {
    Object.assign(entry, {loading: true, version});
    request(path)
      .then(
        value => Object.assign(entry, {value, error: null, receivedAt: Date.now()}),
        error => (entry.error = error.message),
      )
      .finally(() => {
        Object.assign(entry, {loading: false, fetchedAt: Date.now()});
        cluster.onChange();
      });
  }
  return entry;
}

// expireCache makes readCached refresh every response on its next use.
export function expireCache() {
  for (const entry of cache.values()) entry.fetchedAt = 0;
}
