// The banner about an alarm of etcd. Its text is in index.html, which shows it without JavaScript too.
import {select} from './dom.js';
import {live} from './state.js';

// updateAlarmBanner shows the current alarm, even while the page is paused.
export function updateAlarmBanner() {
  if (!live.loaded) return;
  const name = select('#alarm b');
  select('#alarm').hidden = !live.alarm;
  if (name.textContent !== live.alarm) name.textContent = live.alarm; // a screen reader repeats a rewritten alert
}
