// The map: streets drawn when the view changes, couriers drawn for every frame, and street names above them.
//
// Positions come once a second. The page plays them a little later, so that it always knows where a
// courier goes next and can let it glide there.

/** What a courier does, by the number that the server sends: word, colour. */
export const PHASES = [
  { text: "riding to a restaurant", color: "--to-restaurant" },
  { text: "waiting for food", color: "--waiting" },
  { text: "riding to a customer", color: "--to-customer" },
  { text: "just delivered", color: "--delivered" },
];
const DELIVERED = 3;
/** How much later than the server the page plays, at least. */
const DELAY_MS = 1200;
const TAIL_MS = 4500;
/** Room around the streets for those who ride at the edge, pixels. */
const MARGIN = 7;
/** Above this many couriers tails would hide the map. */
const TAILS_MAX = 1500;
const BURST_MS = 1500;
/** GPS is off by some metres: each new position moves a courier only this part of the way. */
const TRUST = 0.45;
/** A courier that jumps this far was not seen for a while, decimetres. */
const JUMP_DM = 1500;
const WIDTHS = { primary: 8.5, secondary: 8, tertiary: 7, primary_link: 6, residential: 5.5, unclassified: 5.5, pedestrian: 4 };

/** A colour of the style sheet as a canvas takes it. */
export function color(name) {
  const probe = document.createElement("i");
  probe.style.color = `var(${name})`;
  document.body.append(probe);
  const value = getComputedStyle(probe).color;
  probe.remove();
  return value;
}

/** Gives a canvas as many pixels as the screen has there; returns its size in CSS pixels. */
export function fit(canvas) {
  const { width, height } = canvas.getBoundingClientRect();
  const density = window.devicePixelRatio || 1;
  canvas.width = Math.round(width * density);
  canvas.height = Math.round(height * density);
  canvas.getContext("2d").setTransform(density, 0, 0, density, 0, 0);
  return { width, height, density };
}

export class City {
  constructor(ground, couriers, names) {
    this.ground = ground;
    this.canvas = couriers;
    this.names = names;
    this.streets = null;
    this.margin = MARGIN;
    /** The magnification, and the position at the middle of the view, in decimetres. */
    this.zoom = 1;
    this.center = [0, 0];
    this.restart({ couriers: 0, speed: 1 });
  }

  /** Forgets all couriers: a stream begins anew. */
  restart({ couriers, speed }) {
    this.couriers = new Map();
    this.total = couriers;
    this.interval = 1000 / speed;
    this.delay = Math.max(DELAY_MS, this.interval + 200);
    this.offset = Infinity;
  }

  /** Takes in who moved, at `at` by the server's clock. */
  tick(at, moves) {
    this.offset = Math.min(this.offset, performance.now() - at);
    for (const [id, x, y, phase] of moves) {
      let seen = this.couriers.get(id);
      if (!seen) this.couriers.set(id, (seen = []));
      const last = seen[seen.length - 1];
      const known = last && Math.hypot(x - last.x, y - last.y) < JUMP_DM;
      const place = known ? { x: last.x + (x - last.x) * TRUST, y: last.y + (y - last.y) * TRUST } : { x, y };
      if (last && !known) seen.length = 0;
      seen.push({ at, phase, ...place });
    }
    this.now = at;
  }

  /** How many couriers do what, and how many were heard of lately. */
  counts() {
    const counts = PHASES.map(() => 0);
    const since = this.now - 3 * this.interval - 1000;
    let heard = 0;
    for (const seen of this.couriers.values()) {
      const last = seen[seen.length - 1];
      counts[last.phase] += 1;
      heard += last.at >= since;
    }
    return { counts, heard };
  }

  /** Draws the streets for the size and colours of now. */
  layout() {
    if (!this.streets) return;
    const { width, height } = fit(this.ground);
    fit(this.names);
    this.size = fit(this.canvas);
    const [east, south] = this.streets.size;
    this.scale = this.zoom * Math.min((width - 2 * this.margin) / east, (height - 2 * this.margin) / south);
    // A position is limited so that the view stays on the map, and is centered if the whole map fits.
    const limited = (position, length, view) => {
      const half = Math.min(length, (view - 2 * this.margin) / this.scale) / 2;
      return Math.min(length - half, Math.max(half, position));
    };
    this.center = [limited(this.center[0], east, width), limited(this.center[1], south, height)];
    this.left = width / 2 - this.center[0] * this.scale;
    this.top = height / 2 - this.center[1] * this.scale;
    this.drawAreas(this.ground.getContext("2d"));
    this.drawStreets(this.ground.getContext("2d"));
    this.drawNames(this.names.getContext("2d"));
    this.sprites = PHASES.map((phase, index) => this.sprite(index, color(phase.color)));
    this.colors = PHASES.map((phase) => color(phase.color));
    this.ink = color("--ink");
  }

  /** Zooms around the followed courier, or else around the middle of the view. */
  zoomTo(zoom) {
    const followed = this.couriers.get(this.followed)?.at(-1);
    if (followed) this.center = [followed.x, followed.y];
    this.zoom = zoom;
    this.pan(0, 0);
  }

  /** Moves the map by a number of pixels. */
  pan(right, down) {
    if (!this.scale) return;
    this.center = [this.center[0] - right / this.scale, this.center[1] - down / this.scale];
    this.layout();
    this.draw();
  }

  point(x, y) {
    return [this.left + x * this.scale, this.top + y * this.scale];
  }

  path(points) {
    const path = new Path2D();
    for (let i = 0; i < points.length; i += 2) path.lineTo(...this.point(points[i], points[i + 1]));
    return path;
  }

  drawAreas(context) {
    for (const [name, outlines] of [["--park", this.streets.parks], ["--water", this.streets.water]]) {
      const area = new Path2D();
      for (const points of outlines) area.addPath(this.path(points));
      context.fillStyle = color(name);
      context.fill(area, "evenodd");
    }
  }

  drawStreets(context) {
    context.lineCap = context.lineJoin = "round";
    const paths = this.streets.ways.map(([kind, , points]) => [WIDTHS[kind] ?? 2.5, this.path(points)]);
    // Metres wide on paper, and never so thin that they vanish.
    const widthOf = (metres) => Math.max(metres * 10 * this.scale * 1.5, metres * 0.28);
    for (const [name, extra] of [["--street-edge", 1.4], ["--street", 0]]) {
      context.strokeStyle = color(name);
      for (const [metres, path] of paths) {
        context.lineWidth = widthOf(metres) + extra;
        context.stroke(path);
      }
    }
    context.fillStyle = color("--eatery");
    const side = 1.8 * Math.sqrt(this.zoom);
    for (const [x, y] of this.streets.eateries) {
      const [left, top] = this.point(x, y);
      context.fillRect(left - side / 2, top - side / 2, side, side);
    }
  }

  /** The longest straight piece of a street carries its name, where there is room. */
  drawNames(context) {
    const pieces = this.streets.ways.filter(([kind, name]) => name && kind !== "service" && kind !== "cycleway");
    const straight = pieces.map(([, name, points]) => {
      const [x1, y1] = this.point(points[0], points[1]);
      const [x2, y2] = this.point(points[points.length - 2], points[points.length - 1]);
      return { name, x: (x1 + x2) / 2, y: (y1 + y2) / 2, length: Math.hypot(x2 - x1, y2 - y1), angle: Math.atan2(y2 - y1, x2 - x1) };
    });
    context.font = `10px ${getComputedStyle(document.body).fontFamily}`;
    context.textAlign = "center";
    context.textBaseline = "middle";
    context.fillStyle = color("--street-name");
    context.strokeStyle = color("--street");
    context.lineWidth = 3;
    const drawn = [];
    for (const { name, x, y, length, angle } of straight.sort((a, b) => b.length - a.length)) {
      const width = context.measureText(name).width;
      const isFree = drawn.every((other) => other.name !== name && Math.hypot(other.x - x, other.y - y) > (other.width + width) / 2 + 6);
      const across = (Math.abs(Math.cos(angle)) * width) / 2 + 4;
      const isInside = x > across && x < this.size.width - across && y > 0 && y < this.size.height;
      if (width > length * 1.25 || !isFree || !isInside) continue;
      drawn.push({ name, x, y, width });
      context.save();
      context.translate(x, y);
      context.rotate(Math.abs(angle) > Math.PI / 2 ? angle + Math.PI : angle);
      context.strokeText(name, 0, 0);
      context.fillText(name, 0, 0);
      context.restore();
    }
  }

  /** One courier as a small picture: drawing it is a copy. */
  sprite(phase, fill) {
    const radius = this.radius();
    const half = Math.ceil(radius + 3);
    const density = this.size.density;
    const sprite = document.createElement("canvas");
    sprite.width = sprite.height = 2 * half * density;
    const context = sprite.getContext("2d");
    context.setTransform(density, 0, 0, density, half * density, half * density);
    const path = new Path2D(outline(phase, radius));
    context.lineJoin = "round";
    context.strokeStyle = color("--land");
    context.lineWidth = 2.6;
    context.stroke(path);
    context.fillStyle = phase === 0 ? color("--land") : fill;
    context.fill(path);
    context.strokeStyle = fill;
    context.lineWidth = 1.7;
    context.stroke(path);
    return { sprite, half };
  }

  radius() {
    return this.couriers.size > TAILS_MAX ? 1.8 : Math.min(4, Math.max(2.6, this.scale * 75));
  }

  /** Draws all couriers where they were `delay` ago. */
  draw() {
    if (!this.sprites || !this.couriers.size) return;
    const context = this.canvas.getContext("2d");
    const now = performance.now() - this.offset - this.delay;
    context.clearRect(0, 0, this.size.width, this.size.height);
    const hasTails = this.couriers.size <= TAILS_MAX;
    const tails = PHASES.map(() => new Path2D());
    const places = PHASES.map(() => []);
    for (const seen of this.couriers.values()) {
      while (seen.length > 2 && seen[1].at < now - TAIL_MS) seen.shift();
      const [x, y, phase] = this.placeAt(seen, now);
      places[phase].push(x, y);
      if (hasTails && (phase === 0 || phase === 2)) {
        const [left, top] = this.placeAt(seen, now - TAIL_MS);
        tails[phase].moveTo(left, top);
        tails[phase].lineTo(x, y);
      }
      for (const one of seen) {
        const age = now - one.at;
        if (one.phase === DELIVERED && age >= 0 && age < BURST_MS) this.burst(context, one, age / BURST_MS);
      }
    }
    context.globalAlpha = 0.4;
    context.lineWidth = this.radius() * 0.9;
    context.lineCap = "butt";
    for (const phase of [0, 2]) {
      context.strokeStyle = this.colors[phase];
      context.stroke(tails[phase]);
    }
    context.globalAlpha = 1;
    places.forEach((points, phase) => {
      const { sprite, half } = this.sprites[phase];
      for (let i = 0; i < points.length; i += 2) {
        context.drawImage(sprite, points[i] - half, points[i + 1] - half, 2 * half, 2 * half);
      }
    });
    const followed = this.couriers.get(this.followed);
    if (followed) {
      const [x, y] = this.placeAt(followed, now);
      // Not the color of a phase, so that the ring differs from that of a delivery.
      context.strokeStyle = this.ink;
      context.lineWidth = 2.5;
      context.beginPath();
      context.arc(x, y, this.radius() + 8, 0, 2 * Math.PI);
      context.stroke();
    }
  }

  /** The courier that is drawn nearest to a point of the canvas, or undefined if there are no couriers. */
  nearest(left, top) {
    const now = performance.now() - this.offset - this.delay;
    let [nearest, shortest] = [undefined, Infinity];
    for (const [id, seen] of this.couriers) {
      const [x, y] = this.placeAt(seen, now);
      const distance = Math.hypot(x - left, y - top);
      if (distance < shortest) [nearest, shortest] = [id, distance];
    }
    return nearest;
  }

  /** Where a courier was at a time, between the positions before and after it, and what it did. */
  placeAt(seen, time) {
    let next = 0;
    while (next < seen.length && seen[next].at <= time) next += 1;
    const from = seen[Math.max(next - 1, 0)];
    const to = seen[Math.min(next, seen.length - 1)];
    const part = to.at > from.at ? (time - from.at) / (to.at - from.at) : 0;
    const x = from.x + (to.x - from.x) * part;
    const y = from.y + (to.y - from.y) * part;
    return [this.left + x * this.scale, this.top + y * this.scale, from.phase];
  }

  /** A ring that grows and fades where an order was handed over. */
  burst(context, { x, y }, part) {
    const [left, top] = this.point(x, y);
    context.globalAlpha = 1 - part;
    context.strokeStyle = this.colors[DELIVERED];
    context.lineWidth = 2;
    context.beginPath();
    context.arc(left, top, this.radius() + part * 16, 0, 2 * Math.PI);
    context.stroke();
  }
}

/** Phases differ in shape as well as colour: ring, square, disc, diamond. As an SVG path around 0, 0. */
export function outline(phase, r) {
  if (phase === 1) return `M${-r * 0.9} ${-r * 0.9}h${r * 1.8}v${r * 1.8}h${-r * 1.8}z`;
  if (phase === DELIVERED) return `M0 ${-r * 1.5}L${r * 1.5} 0L0 ${r * 1.5}L${-r * 1.5} 0z`;
  return `M${-r} 0a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0z`;
}
