// The board of a large cluster: each node's resources are small squares on a canvas. All canvases use the same cell
// size, so that their heights can be compared.
import {describePhase, resourceURL, searchURL} from '../components.js';
import {el, select} from '../dom.js';
import {formatAge, formatGap, pluralize} from '../format.js';
import {countResources, listResources} from '../model.js';
import {compareSeverity, compileQuery, isAlarming, toneLabels, toneOf} from '../search.js';
import {now, state} from '../state.js';

const maxRows = 130; // beyond this, a cell stands for several resources
const dimmedAlpha = 0.16;

const grids = new Map(); // {cells, columns, size} by node ID; a cell is a list of resources, most urgent first
let cursor = null; // the selected cell: {node, index}
let paintedInputs = '';

// readColour resolves a colour of page.css for the current theme.
function readColour(name) {
  const probe = select('#probe');
  probe.className = 'ink-' + name;
  return getComputedStyle(probe).color;
}

// paintGrids paints all canvases, unless their inputs are the same as in the previous call.
export function paintGrids() {
  const canvases = [...document.querySelectorAll('canvas[data-node]')];
  if (!canvases.length) {
    paintedInputs = '';
    return;
  }
  const {cluster, frozenAt, query} = state;
  const width = Math.min(...canvases.map(canvas => canvas.parentNode.clientWidth));
  const colours = Object.fromEntries(
    [...Object.keys(toneLabels), 'ink', 'ground'].map(name => [name, readColour(name)]),
  );
  const inputs = [
    [cluster.revision, cluster.boardLoadedAt, frozenAt, query, select('.legend')?.textContent],
    [width, innerHeight, colours.ground, cursor?.node, cursor?.index, grids.size && canvases[0].width],
  ].join();
  if (inputs === paintedInputs) return;

  const resources = listResources(cluster);
  const byHolder = Map.groupBy(resources, resource => resource.holder);
  const layout = layOutGrid(width, countResources(resources) / canvases.length);
  for (const canvas of canvases) {
    const cells = groupIntoCells(byHolder.get(canvas.dataset.node) ?? [], layout.perCell);
    grids.set(canvas.dataset.node, {cells, columns: layout.columns, size: layout.size});
    paintGrid(canvas, cells, layout, colours);
  }
  paintedInputs = inputs;
}

// layOutGrid chooses the largest cell size at which the fullest node fits on the screen.
function layOutGrid(width, averageHeld) {
  const height = innerWidth > 760 ? Math.max(240, Math.min(560, innerHeight - 390)) : 90;
  // The headroom keeps the size from changing when a node dies.
  const maxHeld = Math.max(...state.cluster.nodes.map(node => node.held), 1.2 * averageHeld);
  let size = 16;
  while (size > 4 && Math.ceil(maxHeld / Math.floor(width / size)) * size > height) size--;
  const columns = Math.floor(width / size);
  const perCell = Math.max(1, Math.ceil(maxHeld / (columns * maxRows)));
  return {size, columns, perCell, rows: Math.ceil(maxHeld / perCell / columns) + 1};
}

function groupIntoCells(resources, perCell) {
  if (state.cluster.groups) {
    return resources.toSorted(compareSeverity).flatMap(group => Array(Math.ceil(group.count / perCell)).fill([group]));
  }
  if (perCell === 1) return resources.map(resource => [resource]);
  const length = Math.ceil(resources.length / perCell);
  return Array.from({length}, (_, i) => resources.slice(i * perCell, (i + 1) * perCell).sort(compareSeverity));
}

// clearCanvas sets a canvas to a size in CSS pixels, and returns its cleared context.
function clearCanvas(canvas, width, height) {
  const scale = devicePixelRatio || 1;
  const pixels = {width: Math.round(width * scale), height: Math.round(height * scale)};
  if (canvas.width !== pixels.width || canvas.height !== pixels.height) Object.assign(canvas, pixels);
  Object.assign(canvas.style, {width: width + 'px', height: height + 'px'});
  const context = canvas.getContext('2d');
  context.setTransform(scale, 0, 0, scale, 0, 0);
  context.clearRect(0, 0, width, height);
  return context;
}

const cellX = ({columns, size}, index) => (index % columns) * size;
const cellY = ({columns, size}, index) => Math.floor(index / columns) * size;

function paintGrid(canvas, cells, layout, colours) {
  const {size, columns, rows, perCell} = layout;
  const width = columns * size;
  const context = clearCanvas(canvas, width, rows * size);
  const matches = compileQuery(state.query);
  const fillCell = (index, margin = 0) => {
    const side = size - 1 + 2 * margin;
    context.fillRect(cellX(layout, index) - margin, cellY(layout, index) - margin, side, side);
  };

  const alarms = [];
  let currentStyle = ''; // changing the style is slow, so runs of equal cells share it
  cells.forEach(([resource], index) => {
    const tone = toneOf(resource);
    const alpha = matches(resource) ? 1 : dimmedAlpha;
    if (isAlarming(tone)) {
      alarms.push({tone, alpha, index});
      return;
    }
    if (currentStyle !== tone + alpha) {
      currentStyle = tone + alpha;
      Object.assign(context, {globalAlpha: alpha, fillStyle: colours[tone]});
    }
    fillCell(index);
  });
  // Alarming cells are painted last and with a border, so that they stand out without colour.
  for (const {tone, alpha, index} of alarms) {
    context.globalAlpha = alpha;
    ['ground', 'ink', tone].forEach((colour, layer) => {
      context.fillStyle = colours[colour];
      fillCell(index, 2 - layer);
    });
  }

  Object.assign(context, {globalAlpha: 1, fillStyle: colours.ink, strokeStyle: colours.ink, lineWidth: 2});
  const shareY = Math.ceil(canvas.dataset.share / perCell / columns) * size;
  if (shareY) {
    context.fillRect(0, shareY, 10, 1.5);
    context.fillRect(width - 10, shareY, 10, 1.5);
  }
  if (cursor?.node === canvas.dataset.node && cells[cursor.index]) {
    context.strokeRect(cellX(layout, cursor.index) - 1, cellY(layout, cursor.index) - 1, size + 1, size + 1);
  }
}

// selectCell selects a cell and shows its tooltip near x and y. If there is no such cell, it clears the selection.
function selectCell(node, index, x, y) {
  const cell = grids.get(node)?.cells[index];
  const tooltip = select('#tip');
  cursor = cell ? {node, index} : null;
  tooltip.hidden = !cell;
  if (cell) {
    tooltip.replaceChildren(...describeCell(cell));
    tooltip.style.left = Math.min(x + 12, innerWidth - 300) + 'px';
    tooltip.style.top = y + 16 + 'px';
  }
  paintGrids();
}

function describeCell(cell) {
  const [first] = cell;
  let name = first.key;
  if (first.count) name = pluralize(first.count, first.kind);
  else if (cell.length > 1) name = `${pluralize(cell.length, 'resource')}, including ${first.key}`;
  let detail = '';
  if (first.error) {
    detail = `: ${first.error}`;
  } else if (first.from && formatGap(first)) {
    detail = `, moved from ${first.from} ${formatAge(now() - first.movedAt)}, gap ${formatGap(first)}`;
  }
  return [el('b', {}, name), ` ${describePhase(first)}`, detail];
}

export const deselectCell = () => selectCell();

// selectCellAtPointer selects the cell under the pointer. field is the button that contains the canvas.
export function selectCellAtPointer(field, {clientX, clientY}) {
  const {columns, size} = grids.get(field.dataset.node);
  const box = select('canvas', field).getBoundingClientRect();
  const column = Math.floor((clientX - box.x) / size);
  const row = Math.floor((clientY - box.y) / size);
  selectCell(field.dataset.node, column < columns ? row * columns + column : -1, clientX, clientY);
}

// selectCellByKey moves the selection if key is an arrow key, and reports whether it is.
export function selectCellByKey(field, key) {
  const {node} = field.dataset;
  const grid = grids.get(node);
  const step = {ArrowRight: 1, ArrowLeft: -1, ArrowDown: grid.columns, ArrowUp: -grid.columns}[key];
  if (!step) return false;
  const current = cursor?.node === node ? cursor.index : -1;
  const index = Math.min(grid.cells.length - 1, Math.max(0, current + step));
  const box = field.getBoundingClientRect();
  selectCell(node, index, box.x + cellX(grid, index), box.y + cellY(grid, index));
  return true;
}

// openSelectedCell navigates to the selected resource, or to a search for the selected group.
export function openSelectedCell() {
  const resource = cursor && grids.get(cursor.node)?.cells[cursor.index]?.[0];
  if (!resource) return;
  const {count, holder, kind, phase} = resource;
  location.hash = count ? searchURL(`node:${holder} kind:${kind} state:${phase}`) : resourceURL(resource);
}
