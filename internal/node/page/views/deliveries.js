// The section of a webhook's view that lists its undelivered events, with buttons to replay or drop them.
import {mayOperate, readCached, request, resourcePath} from '../api.js';
import * as commands from '../commands.js';
import {renderLoading, renderNote, renderSection} from '../components.js';
import {confirmAction} from '../dialogs.js';
import {el} from '../dom.js';
import {capitalize, formatAge, formatCount, pluralize, replaceUnderscores, second} from '../format.js';
import {live, now} from '../state.js';

const title = 'Undelivered events';
const maxListed = 50;

const stageNotes = {
  backlog: 'not read yet',
  sending: 'in flight',
  waiting: 'will be retried',
  in_doubt: 'may have arrived',
  dead: 'no more retries',
};

const listTitles = {
  in_doubt: 'In doubt: check whether the receiver has these events',
  dead: 'Dead letters',
  waiting: 'Waiting for a retry',
};

// shortenEventRef removes the log position from a reference to an event.
const shortenEventRef = ref => ref.split('~').slice(1).join('/') || ref;

// renderDeliveries shows the undelivered events of webhook, whose API path is path.
export function renderDeliveries(webhook, path) {
  const response = readCached(
    live,
    path + '/deliveries?state=sending,waiting,in_doubt,dead',
    3 * second,
    webhook.state,
  );
  if (!response.value) return renderSection(title, renderLoading(response));
  const {events, backlog, lost, skipped = []} = response.value;
  const counts = {...response.value.counts, backlog};
  return renderSection(
    title,
    el(
      'dl',
      {class: 'flow'},
      Object.keys(stageNotes).map(stage => renderStage(stage, counts[stage] ?? 0)),
    ),
    Object.keys(listTitles).map(stage => renderEvents(webhook, stage, events, counts[stage])),
    skipped.map(renderSkipped),
    lost && renderLost(lost),
    !events.length && !skipped.length && !lost && renderNote('No events need attention.'),
  );
}

function renderLost({events, unsettled = 0, uncounted, from, to, last, reason}) {
  const counted = events + unsettled;
  const what = counted ? (uncounted ? 'At least ' : '') + pluralize(counted, 'event') : 'Events';
  const range = from ? `, from ${from} to ${to}` : '';
  return renderNote(`${what} lost${range}. Last loss ${formatAge(now() - Date.parse(last))}: ${reason}.`);
}

function renderSkipped({events, since, reason, replay}) {
  const what = events ? pluralize(events, 'event') : 'Events';
  return renderNote(`${what} skipped ${formatAge(now() - Date.parse(since))}: ${reason}. To send: `, el('code', {}, replay));
}

function renderStage(stage, count) {
  return el(
    'div',
    {class: count ? stage : 'none'},
    el('dt', {}, replaceUnderscores(stage)),
    el('dd', {}, formatCount(count)),
    el('dd', {class: 'soft'}, stageNotes[stage]),
  );
}

// renderEvents lists the events that are in stage. total also counts those that the response omits.
function renderEvents(webhook, stage, events, total) {
  const listed = events.filter(event => event.state === stage).slice(0, maxListed);
  if (!listed.length) return null;
  const buttons =
    total > 1 && renderButtons(webhook, {all: stage}, ` all ${formatCount(total)}`, replaceUnderscores(stage));
  return el(
    'div',
    {class: 'letters', 'data-key': stage},
    el('h3', {}, listTitles[stage], buttons),
    el(
      'ul',
      {},
      listed.map(event => renderEvent(webhook, event)),
    ),
  );
}

function renderEvent(webhook, {event: ref, reason, since, attempts, gone}) {
  const age = since && ` ${formatAge(now() - Date.parse(since))}, `;
  return el(
    'li',
    {'data-key': ref},
    el('b', {class: 'id'}, shortenEventRef(ref)),
    el('span', {}, capitalize(reason ?? ''), el('small', {class: 'soft'}, age, pluralize(attempts, 'attempt'))),
    el('span', {class: 'acts'}, renderButtons(webhook, {events: [ref]}, '', shortenEventRef(ref), gone)),
  );
}

// renderButtons returns the Replay and Drop buttons. selection is the request body, suffix extends the visible label,
// and subject names the events for screen readers. An event that is gone can only be dropped.
function renderButtons(webhook, selection, suffix, subject, gone) {
  if (!mayOperate()) return null;
  return (gone ? ['drop'] : ['replay', 'drop']).map(verb => {
    const label = capitalize(verb) + suffix;
    const data = {
      'data-do': 'settle',
      'data-what': verb,
      'data-r': webhook.key,
      'data-choice': JSON.stringify(selection),
    };
    return el('button', {...data, 'aria-label': `${label} ${subject}`}, label);
  });
}

// confirmSettle offers to replay or drop the selected events of a webhook. A dry run finds out which events these are,
// and its revision limits the confirmed request to them.
export async function confirmSettle(verb, key, selection) {
  const path = `${resourcePath(key)}/${verb}`;
  const {events, withheld, as_of: asOf} = await request(path, {...selection, dry_run: true});
  const subject = events.length === 1 ? shortenEventRef(events[0].event) : pluralize(events.length, 'event');
  let effect = 'Dropped events are not sent again. They stay in the log, so you can replay them later.';
  if (verb === 'replay') {
    effect = events.some(event => event.state === 'in_doubt')
      ? 'The receiver may already have an event that is in doubt. It then gets a duplicate with the same webhook-id.'
      : 'Replayed events are sent now, regardless of earlier responses.';
    if (withheld) effect += ` Withheld, because the spec doesn't select them: ${pluralize(withheld, 'event')}.`;
  }
  confirmAction({
    title: `${capitalize(verb)} ${subject}`,
    content: el('p', {}, effect),
    button: capitalize(verb),
    async action() {
      const {done} = await request(path, {...selection, as_of: asOf});
      if (done < events.length) throw new Error(describeShortfall(verb, done, events.length));
    },
    command: () => commands.settle(verb, key, {all: selection.all, event: selection.events?.[0], asOf}),
  });
}

function describeShortfall(verb, done, total) {
  const share = `${formatCount(done)} of ${pluralize(total, 'event')} ${verb === 'drop' ? 'dropped' : 'replayed'}`;
  const reasons = 'delivered, dropped or replayed meanwhile, being sent, behind an earlier event, withheld or gone';
  return `${share}; the others are ${reasons}`;
}
