// The live messages of one resource. The node that serves the page follows the resource from holder to holder.
import {root} from './api.js';

const maxEvents = 100;
const maxCharacters = 2000;
const reconnectDelay = 2000;

// events has the latest messages and notices, newest first.
export const events = [];
let source = null;
let reconnect = 0;
let lastID = 0;

export const isOpen = () => source !== null;

export function close() {
  clearTimeout(reconnect);
  source?.close();
  source = null;
}

export function reset() {
  close();
  events.length = 0;
}

// open streams from path, and calls onChange after each event.
export function open(path, onChange) {
  const add = event => {
    if (event.type !== 'message' && event.detail === events[0]?.text) return;
    events.unshift({
      id: ++lastID,
      at: Date.parse(event.time) || Date.now(),
      notice: event.type !== 'message',
      text: formatEvent(event),
    });
    events.splice(maxEvents);
    if (event.type === 'end') close();
    onChange();
  };
  source = new EventSource(root + path);
  for (const type of ['message', 'attached', 'waiting', 'skipped', 'end']) {
    source.addEventListener(type, ({data}) => add(JSON.parse(data)));
  }
  source.onerror = () => {
    // EventSource does not reconnect by itself after an HTTP error, such as a proxy's 502.
    source.close();
    reconnect = setTimeout(open, reconnectDelay, path, onChange);
    add({detail: 'waiting: the stream failed or was refused; no messages are shown until it reconnects'});
  };
}

// formatEvent shortens the text of an event, and escapes its control and bidi characters.
function formatEvent(event) {
  const text = event.detail ?? (event.data_base64 ? 'base64:' + event.data_base64 : (event.data ?? ''));
  const short = text.length > maxCharacters ? `${text.slice(0, maxCharacters)}… (${event.size} bytes)` : text;
  return short.replace(/(?!\s)[\p{Cc}\p{Cf}]/gu, char => '\\u' + char.codePointAt(0).toString(16).padStart(4, '0'));
}
