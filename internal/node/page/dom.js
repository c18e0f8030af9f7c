// DOM helpers. Views build elements with el(), and morph() applies the result to the document. Strings always become
// text nodes, so an ID or an error message can't inject markup.

const svgTags = new Set(['svg', 'g', 'path', 'rect', 'line', 'circle', 'text']);

export const select = (selector, parent = document) => parent.querySelector(selector);

// el creates an element. It skips attributes and children that are null, undefined or false, and flattens arrays of
// children. The style attribute is an object, because the Content-Security-Policy forbids inline style strings.
export function el(tag, attributes, ...children) {
  const element = svgTags.has(tag)
    ? document.createElementNS('http://www.w3.org/2000/svg', tag)
    : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value == null || value === false) continue;
    if (name === 'style') {
      for (const [property, setting] of Object.entries(value)) element.style.setProperty(property, setting);
    } else {
      element.setAttribute(name, value === true ? '' : value);
    }
  }
  element.append(...children.flat(Infinity).filter(child => child != null && child !== false));
  return element;
}

// morph updates current in place to match wanted, which preserves focus, selection and scroll position. Children are
// matched by their data-key attribute, or else by position.
export function morph(current, wanted) {
  morphAttributes(current, wanted);
  morphChildren(current, wanted);
}

function morphAttributes(current, wanted) {
  const isCanvas = current.tagName === 'CANVAS';
  // These attributes are set through the CSSOM, by the user, or by the code that paints the canvas.
  const isExempt = name =>
    name === 'style' ||
    (current.tagName === 'DETAILS' && name === 'open') ||
    (isCanvas && (name === 'width' || name === 'height'));
  for (const {name} of [...current.attributes]) {
    if (!isExempt(name) && !wanted.hasAttribute(name)) current.removeAttribute(name);
  }
  for (const {name, value} of wanted.attributes) {
    if (!isExempt(name) && current.getAttribute(name) !== value) current.setAttribute(name, value);
  }
  if (!isCanvas && current.style.cssText !== wanted.style.cssText) current.style.cssText = wanted.style.cssText;
}

const keyOf = node => node.dataset?.key;

function morphChildren(current, wanted) {
  const byKey = new Map([...current.children].filter(keyOf).map(child => [keyOf(child), child]));
  const isWanted = node => wanted.querySelector(`:scope > [data-key="${CSS.escape(keyOf(node))}"]`);
  let next = current.firstChild; // the first child that has not been matched yet
  const removeNext = () => {
    const sibling = next.nextSibling;
    next.remove();
    next = sibling;
  };
  for (const child of [...wanted.childNodes]) {
    let match = null;
    if (keyOf(child)) {
      match = byKey.get(keyOf(child));
    } else {
      while (next && keyOf(next) && !isWanted(next)) removeNext();
      if (next && !keyOf(next)) match = next;
    }
    if (match?.nodeName !== child.nodeName) {
      current.insertBefore(child, next);
      continue;
    }
    if (match === next) next = next.nextSibling;
    else current.insertBefore(match, next);
    if (match.nodeType === Node.ELEMENT_NODE) morph(match, child);
    else if (match.data !== child.data) match.data = child.data;
  }
  while (next) removeNext();
}
