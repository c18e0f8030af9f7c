// The reports of the schedules. The stream of changes doesn't include them, so the page polls.
import {readCached} from './api.js';
import {formatElapsed, second} from './format.js';
import {isRewound, live, outdatedSince, state} from './state.js';

const maxReportAge = 20 * second;

// refreshSchedules sets live.schedules to {items, error, exist}. items is missing until the first report arrives, and
// while error says why there is no current one. exist is true if the last report had items. isShown shortens the
// interval between requests.
export function refreshSchedules(isShown) {
  if (state.frozenAt) return;
  const {value, error, receivedAt} = readCached(live, 'v1/schedules', (isShown ? 2 : 10) * second);
  const exist = value?.items.length > 0;
  const age = Date.now() - receivedAt;
  let failure = error;
  if (live.outage) failure = 'this node has no contact with etcd';
  else if (outdatedSince()) failure = 'the page receives no updates';
  else if (exist && age > maxReportAge) failure ||= `the last report is ${formatElapsed(age)} old`;
  live.schedules = failure ? {exist, error: failure} : {exist, items: value?.items};
}

// readSchedules returns the report for the time that the page shows. The history has no reports.
export function readSchedules() {
  if (isRewound()) return {error: 'the history doesn’t include them; go back to live'};
  return state.cluster.schedules;
}

export const listTroubledSchedules = () => readSchedules().items?.filter(({phase}) => phase === 'troubled') ?? [];
