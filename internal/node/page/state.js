// The state that the views share, and the scheduling of renders.
import {loadAllMoves, staleSince, watchCluster} from './data.js';
import {copyCluster} from './model.js';
import {rewindCluster} from './rewind.js';

// live is the cluster as it is now, even while the page is paused.
export const live = watchCluster(scheduleRender);

export const state = {
  cluster: live, // the model that the views show: live, a paused copy, or a copy rewound to frozenAt
  chartCluster: live, // the model that the timeline shows: live or a paused copy, never rewound
  pausedAt: 0, // when the page was paused; 0 while it is live
  frozenAt: 0, // the time that cluster shows; 0 while the page is live
  missedUpdates: 0, // since pausedAt
  query: '',
  queryTypedAt: 0,
  listLimit: 100,
  timelineMinutes: 60,
  timelineBy: 'node', // or 'resource'
  selectedEvent: null, // an event ID
  hoverTime: null, // the time under the pointer in a chart
};

// now returns the time that the views show.
export const now = () => state.frozenAt || Date.now();

// chartEnd returns the time at the right edge of the timeline.
export const chartEnd = () => state.pausedAt || Date.now();

export const isRewound = () => state.frozenAt < state.pausedAt;

// outdatedSince returns the time of the last update if the page should be live but receives no updates, or else 0.
export const outdatedSince = () => (state.frozenAt ? 0 : staleSince(live));

export function togglePause() {
  if (state.frozenAt) {
    Object.assign(state, {cluster: live, chartCluster: live, pausedAt: 0, frozenAt: 0, missedUpdates: 0});
    return;
  }
  state.cluster = state.chartCluster = copyCluster(live);
  state.pausedAt = state.frozenAt = Date.now();
}

// rewindTo pauses the page and shows the cluster as it was at time. It does nothing in a very large cluster.
export async function rewindTo(time) {
  if (live.groups) return;
  await loadAllMoves(live);
  state.pausedAt ||= Date.now();
  state.chartCluster = copyCluster(live);
  state.cluster = rewindCluster(live, time);
  state.frozenAt = time;
}

let renderer = null;
let pendingFrame = 0;

// setRenderer registers the function that renders the whole page.
export function setRenderer(render) {
  renderer = render;
}

export const renderNow = () => renderer();

// scheduleRender renders in the next animation frame, once for any number of calls.
export function scheduleRender() {
  if (state.frozenAt) state.missedUpdates++;
  pendingFrame ||= requestAnimationFrame(() => {
    pendingFrame = 0;
    renderNow();
  });
}

// loadSetting returns a setting from localStorage, or null if it is not set or the browser denies access.
export function loadSetting(name) {
  try {
    return localStorage.getItem('drm.' + name);
  } catch {
    return null;
  }
}

export function saveSetting(name, value) {
  try {
    localStorage.setItem('drm.' + name, value);
  } catch {
    // The page works without settings.
  }
}
