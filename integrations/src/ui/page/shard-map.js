// The map of a shard group: one cell per shard, in the colour of its owner. A canvas holds up to 16,384 of them.

/** The number of colours `--owner-N` in views.css. Further owners repeat them. */
export const COLOURS = 8;

/** The bounds of a cell's size, and the height that the map aims for, in CSS pixels. */
const CELL_MIN = 4;
const CELL_MAX = 72;
const HEIGHT = 320;

/** The smallest cells that have room for a name, for a number, and for a symbol. */
const NAMED_CELL_MIN = 60;
const NUMBERED_CELL_MIN = 28;
const MARKED_CELL_MIN = 12;

export class ShardMap {
  #canvas;
  #scene = { cells: [] };
  #size = CELL_MAX;
  #columns = 1;

  /** `select` receives the shard that the user picks, or null. */
  constructor(canvas, select) {
    this.#canvas = canvas;
    new window.ResizeObserver(() => this.#draw()).observe(canvas.parentElement);
    canvas.onclick = (event) => {
      const shard = this.#under(event);
      select(shard === this.#scene.selected ? null : shard);
    };
    canvas.onpointermove = (event) => {
      const shard = this.#under(event);
      canvas.title = shard === null ? '' : this.#scene.describe(shard);
    };
    canvas.onkeydown = (event) => {
      if (event.ctrlKey || event.altKey || event.metaKey) return;
      const { cells, selected } = this.#scene;
      const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -this.#columns, ArrowDown: this.#columns }[event.key];
      const moved = selected === null ? 0 : cells[selected + step] ? selected + step : selected;
      const shard = step ? moved : { Home: 0, End: cells.length - 1, Escape: null }[event.key];
      if (shard === undefined) return;
      event.preventDefault();
      select(shard);
    };
  }

  /**
   * Draws `cells`. Each has a `colour` (a number, or null without an owner), a `label`, `isReleasing` and `isDimmed`.
   * `selected` is a shard or null, and `describe` returns the text for a shard.
   */
  show(scene) {
    this.#scene = scene;
    const { cells, selected, describe } = scene;
    Object.assign(this.#canvas, {
      ariaValueMax: cells.length - 1,
      ariaValueNow: selected ?? 0,
      ariaValueText: selected === null ? 'no shard selected' : describe(selected),
    });
    this.#draw();
  }

  #under({ offsetX, offsetY }) {
    const column = Math.floor(offsetX / this.#size);
    const shard = Math.floor(offsetY / this.#size) * this.#columns + column;
    return column < this.#columns && this.#scene.cells[shard] ? shard : null;
  }

  #draw() {
    const canvas = this.#canvas;
    const { cells, selected } = this.#scene;
    const width = canvas.parentElement.clientWidth;
    if (width === 0 || cells.length === 0) return;
    const size = Math.min(Math.max(Math.floor(Math.sqrt((width * HEIGHT) / cells.length)), CELL_MIN), CELL_MAX);
    const columns = Math.min(Math.floor(width / size), cells.length);
    [this.#size, this.#columns] = [size, columns];
    const [right, bottom] = [columns * size, Math.ceil(cells.length / columns) * size];
    const density = window.devicePixelRatio;
    Object.assign(canvas, { width: Math.round(right * density), height: Math.round(bottom * density) });
    Object.assign(canvas.style, { width: `${right}px`, height: `${bottom}px` });
    const style = window.getComputedStyle(canvas);
    const [text, paper, dead, ...owners] = ['text', 'paper', 'dead', ...Array.from({ length: COLOURS }, (_, index) => `owner-${index}`)]
      .map((name) => style.getPropertyValue(`--${name}`));
    const pen = canvas.getContext('2d');
    pen.scale(density, density);
    Object.assign(pen, { font: `12px ${style.fontFamily}`, textAlign: 'center', textBaseline: 'middle' });
    const side = size - (size < MARKED_CELL_MIN ? 1 : 2);
    const cornerOf = (shard) => [(shard % columns) * size, Math.floor(shard / columns) * size];
    cells.forEach(({ colour, label, isReleasing, isDimmed }, shard) => {
      const [x, y] = cornerOf(shard);
      pen.globalAlpha = isDimmed ? 0.2 : 1;
      pen.fillStyle = colour === null ? dead : owners[colour];
      pen.fillRect(x, y, side, side);
      pen.fillStyle = colour === null ? paper : text;
      if (isReleasing) pen.fillRect(x, y + side * 0.9, side, side * 0.1);
      const write = (words, height) => pen.fillText(words, x + side / 2, y + side * height, side - 4);
      if (size >= NAMED_CELL_MIN) {
        write(`${shard}`, 0.32);
        write(colour === null ? '✕' : label, 0.66);
      } else if (colour === null && size >= MARKED_CELL_MIN) write('✕', 0.55);
      else if (size >= NUMBERED_CELL_MIN) write(`${shard}`, 0.55);
    });
    if (selected === null) return;
    const [x, y] = cornerOf(selected);
    // The frame of a small cell lies outside it, so that it can be found.
    const inset = size < MARKED_CELL_MIN ? -3 : 1;
    Object.assign(pen, { globalAlpha: 1, strokeStyle: text, lineWidth: 2 });
    pen.strokeRect(x + inset, y + inset, side - 2 * inset, side - 2 * inset);
  }
}
