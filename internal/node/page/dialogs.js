// The modal dialogs: confirmations, errors and the list of keyboard shortcuts.
import {expireCache, served} from './api.js';
import {el, select} from './dom.js';
import {capitalize} from './format.js';
import {loadSetting, renderNow, saveSetting, scheduleRender} from './state.js';

const dialog = select('dialog');

export const isDialogOpen = () => dialog.open;

const renderTitle = title => el('h2', {id: 'dialog-title'}, title);

// showNotice shows a dialog whose only button is Close.
function showNotice(title, content, onClose) {
  const buttons = el('div', {class: 'acts'}, el('button', {class: 'main'}, 'Close'));
  dialog.replaceChildren(el('form', {method: 'dialog'}, renderTitle(title), content, buttons));
  dialog.onclose = onClose;
  if (!dialog.open) dialog.showModal();
}

// runAction awaits action, shows its error if it fails, and then refreshes the page.
export async function runAction(action) {
  try {
    await action();
  } catch (error) {
    showNotice('The action failed', el('p', {}, capitalize(error.message), '.'), null);
  }
  expireCache();
  scheduleRender();
}

// confirmAction shows a dialog, and runs action if the user presses the button labelled button. command returns the
// equivalent command line. With asksReason, both functions receive the reason that the user enters. In a red
// environment, the user must also type confirmName, if it is given.
export function confirmAction({title, content, button = title, asksReason, confirmName, action, command}) {
  const reason = asksReason ? el('input', {name: 'reason', autocomplete: 'off'}) : null;
  const commandLine = el('code', {}, command(''));
  const cancel = el('button', {value: 'no', formnovalidate: true}, 'Cancel');
  const form = el(
    'form',
    {method: 'dialog'},
    served.environment && el('p', {class: 'plate'}, served.environment),
    renderTitle(title),
    content,
    reason && el('label', {}, 'Reason (shown to other operators)', reason),
    confirmName && served.colour === 'red' && renderNameCheck(confirmName),
    commandLine,
    el('div', {class: 'acts'}, el('button', {value: 'yes', class: 'main'}, button), cancel),
  );
  form.oninput = () => (commandLine.textContent = command(reason?.value));
  dialog.replaceChildren(form);
  dialog.returnValue = 'no';
  dialog.onclose = () => {
    if (dialog.returnValue === 'yes') runAction(() => action(reason?.value));
    renderNow();
  };
  dialog.showModal();
  (reason ?? cancel).focus();
}

function renderNameCheck(name) {
  const pattern = name.replace(/[.*+?^${}()|[\]\\/]/g, '\\$&');
  return el(
    'label',
    {},
    `This is ${served.environment}. Type ${name} to confirm`,
    el('input', {name: 'typed', autocomplete: 'off', required: true, pattern, spellcheck: 'false'}),
  );
}

export const shortcutsEnabled = () => loadSetting('keys') !== 'off';

const shortcutHelp = {
  '/': 'search',
  Esc: 'clear the search',
  b: 'board',
  t: 'timeline',
  l: 'list',
  s: 'schedules',
  'j k': 'next and previous event or row',
  p: 'pause',
  c: 'copy the command line',
  '?': 'this help',
};

export function showShortcuts() {
  const items = Object.entries(shortcutHelp).map(([key, help]) => [
    el('dt', {}, el('kbd', {}, key)),
    el('dd', {}, help),
  ]);
  const checkbox = el('input', {type: 'checkbox', id: 'keys', checked: shortcutsEnabled()});
  const content = [
    el('dl', {class: 'facts'}, items),
    el('label', {class: 'check'}, checkbox, 'Enable single-key shortcuts'),
  ];
  showNotice('Keyboard shortcuts', content, () => saveSetting('keys', checkbox.checked ? 'on' : 'off'));
}
