// The strip: the last minute of sending, a bar for every 50 ms, as high as the longest wait for an
// acknowledgement. A row of marks below says for each second whether all were acknowledged.

import { color, fit } from "./city.js";

const SPAN_MS = 60_000;
/** What was sent just now has had no time to be acknowledged. */
const DELAY_MS = 250;
const MARKS = 16;
/** What is sent this long after a node died may still have waited because of that. */
const COST_MS = 1500;
const SCALES = [50, 100, 200, 300, 500, 700, 1000, 1500, 2000, 3000, 5000, 10_000, 20_000, 50_000];
/** A wait stands out when it is this many times the usual one, and at least so many milliseconds. */
const PEAK = { times: 3, ms: 60 };

export class Strip {
  constructor(canvas) {
    this.canvas = canvas;
    this.restart({ bar_ms: 50 });
  }

  restart({ bar_ms }) {
    this.barMs = bar_ms;
    this.bars = new Map();
    this.failovers = new Map();
    this.offset = Infinity;
    this.top = 0;
    this.since = -Infinity;
  }

  tick(at, rows) {
    this.offset = Math.min(this.offset, performance.now() - at);
    for (const [number, longest, waiting, givenUp] of rows) this.bars.set(number, { longest, waiting, givenUp });
    const oldest = (at - SPAN_MS) / this.barMs - 40;
    for (const number of this.bars.keys()) if (number < oldest) this.bars.delete(number);
    this.since = at - SPAN_MS;
    for (const begun of this.failovers.keys()) if (begun < this.since) this.failovers.delete(begun);
  }

  /** Remembers a failover, for its label. Once its bars have left the strip, its cost is no longer known. */
  failover({ node, killed, at_ms }) {
    if (at_ms >= this.since) this.failovers.set(at_ms, `Node ${node} ${killed ? "killed" : "failed"}`);
  }

  /** What happened when, and what it cost. */
  labels() {
    return Array.from(this.failovers, ([begun, what]) => ({ begun, text: `${what}: ${this.costAt(begun)} ms` }));
  }

  /** The longest wait of what was sent around a moment. */
  costAt(begun) {
    const first = Math.floor(begun / this.barMs) - 1;
    let cost = 0;
    for (let number = first; number < first + COST_MS / this.barMs; number++) {
      cost = Math.max(cost, this.bars.get(number)?.longest ?? 0);
    }
    return cost;
  }

  /** Waits of the last seconds and of the whole strip, and how many positions were given up. */
  summary() {
    const now = (performance.now() - this.offset) / this.barMs;
    let [recent, longest, givenUp] = [0, 0, 0];
    for (const [number, bar] of this.bars) {
      longest = Math.max(longest, bar.longest);
      givenUp += bar.givenUp;
      if (number > now - 3000 / this.barMs) recent = Math.max(recent, bar.longest);
    }
    return { recent, longest, givenUp, price: this.labels().at(-1)?.text };
  }

  layout() {
    this.size = fit(this.canvas);
    this.font = `11px ${getComputedStyle(document.body).fontFamily}`;
    const names = ["bar", "warning", "bad", "good", "line", "quiet", "ink", "surface"];
    this.colors = Object.fromEntries(names.map((name) => [name, color(`--${name}`)]));
  }

  draw(isCalm) {
    if (!this.size || !this.bars.size) return;
    const context = this.canvas.getContext("2d");
    const { width, height } = this.size;
    const { colors } = this;
    const now = performance.now() - this.offset;
    const end = now - DELAY_MS;
    const floor = height - MARKS;
    const x = (at) => width * (1 - (end - at) / SPAN_MS);
    const waitOf = (number, bar) => (bar.waiting ? Math.max(bar.longest, now - (number + 1) * this.barMs) : bar.longest);

    let longest = 0;
    for (const [number, bar] of this.bars) if (number * this.barMs < end) longest = Math.max(longest, waitOf(number, bar));
    const top = SCALES.find((scale) => scale >= longest * 1.1) ?? longest * 1.1;
    this.top = isCalm || !this.top ? top : this.top + (top - this.top) * 0.3;
    const y = (wait) => floor - (floor - 14) * Math.min(1.05, wait / this.top);

    context.clearRect(0, 0, width, height);
    context.font = this.font;
    context.textBaseline = "bottom";
    context.textAlign = "left";
    for (const part of [0.5, 1]) {
      const line = Math.round(y(top * part)) + 0.5;
      context.strokeStyle = colors.line;
      context.lineWidth = 1;
      context.beginPath();
      context.moveTo(0, line);
      context.lineTo(width, line);
      context.stroke();
      context.fillStyle = colors.quiet;
      context.fillText(`${top * part} ms`, 0, line - 1);
    }

    // Several bars share a column where the screen has fewer pixels.
    const step = Math.max(1, Math.ceil((1.6 * SPAN_MS) / this.barMs / width));
    const columns = new Map();
    const seconds = new Map();
    for (const [number, bar] of this.bars) {
      if (number * this.barMs >= end) continue;
      const column = Math.floor(number / step);
      columns.set(column, Math.max(columns.get(column) ?? 0, waitOf(number, bar)));
      const second = Math.floor((number * this.barMs) / 1000);
      const mark = seconds.get(second) ?? { waiting: 0, givenUp: 0 };
      seconds.set(second, { waiting: mark.waiting + bar.waiting, givenUp: mark.givenUp + bar.givenUp });
    }
    const usual = [...columns.values()].sort((a, b) => a - b)[columns.size >> 1];
    const peak = Math.max(PEAK.ms, PEAK.times * usual);
    const columnWidth = (width * step * this.barMs) / SPAN_MS;
    for (const [column, wait] of columns) {
      context.fillStyle = wait >= peak ? colors.warning : colors.bar;
      const above = Math.min(y(wait), floor - 1.5);
      context.fillRect(x(column * step * this.barMs), above, Math.max(1, columnWidth - 0.6), floor - above);
    }
    this.drawMarks(context, seconds, x, height);
    this.drawFailovers(context, x, floor);
  }

  /** One mark a second: a line when all is acknowledged, a frame while some wait, a cross when given up. */
  drawMarks(context, seconds, x, height) {
    const { colors } = this;
    const size = (this.size.width * 1000) / SPAN_MS - 3;
    for (const [second, { waiting, givenUp }] of seconds) {
      const left = x(second * 1000) + 1;
      if (givenUp) {
        context.strokeStyle = colors.bad;
        context.lineWidth = 2;
        context.stroke(new Path2D(`M${left} ${height - 10}l${size} 8m0 -8l${-size} 8`));
      } else if (waiting) {
        context.strokeStyle = colors.quiet;
        context.lineWidth = 1;
        context.strokeRect(left, height - 9, size, 6);
      } else {
        context.fillStyle = colors.good;
        context.fillRect(left, height - 7, size, 3);
      }
    }
  }

  drawFailovers(context, x, floor) {
    const { colors } = this;
    context.font = `600 ${this.font.replace("11px", "12px")}`;
    context.textBaseline = "top";
    for (const { begun, text } of this.labels()) {
      const left = x(begun);
      if (left < 0) continue;
      const width = context.measureText(text).width;
      const isLeft = left + width + 8 > this.size.width;
      context.strokeStyle = colors.ink;
      context.lineWidth = 1;
      context.setLineDash([3, 3]);
      context.beginPath();
      context.moveTo(left, 0);
      context.lineTo(left, floor);
      context.stroke();
      context.setLineDash([]);
      const at = isLeft ? left - width - 6 : left + 6;
      context.fillStyle = colors.surface;
      context.fillRect(at - 3, 0, width + 6, 15);
      context.fillStyle = colors.ink;
      context.textAlign = "left";
      context.fillText(text, at, 1);
    }
  }
}
