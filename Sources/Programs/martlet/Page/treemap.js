// A picture in which the area of each tile is proportional to its weight.

import { make } from "./elements.js";

// The squarified layout of Bruls, Huizing and van Wijk: a row along the shorter side of the free
// space takes tiles for as long as that makes its worst tile more nearly square.
function layOut(weights, width, height) {
  const scale = (width * height) / weights.reduce((sum, weight) => sum + weight, 0);
  const areas = weights.map((weight) => weight * scale);
  const free = { x: 0, y: 0, width, height };
  const boxes = [];
  while (boxes.length < areas.length) {
    const isColumn = free.width >= free.height;
    const side = isColumn ? free.height : free.width;
    const thicknessOf = (row) => row.reduce((sum, area) => sum + area, 0) / side;
    const worst = (row) => Math.max(...row.map((area) => area / thicknessOf(row) ** 2).map((ratio) => Math.max(ratio, 1 / ratio)));
    const row = [areas[boxes.length]];
    for (const area of areas.slice(boxes.length + 1)) {
      if (worst([...row, area]) > worst(row)) break;
      row.push(area);
    }
    const thickness = thicknessOf(row);
    let offset = 0;
    for (const length of row.map((area) => area / thickness)) {
      boxes.push(isColumn ? { x: free.x, y: free.y + offset, width: thickness, height: length }
        : { x: free.x + offset, y: free.y, width: length, height: thickness });
      offset += length;
    }
    const [start, extent] = isColumn ? ["x", "width"] : ["y", "height"];
    free[start] += thickness;
    free[extent] -= thickness;
  }
  return boxes;
}

// The nearest tile that lies wholly beyond an edge of this one.
function neighbor(tile, key) {
  const from = tile.getBoundingClientRect();
  const distance = (other) => {
    const to = other.getBoundingClientRect();
    const gap = { ArrowLeft: from.left - to.right, ArrowRight: to.left - from.right, ArrowUp: from.top - to.bottom, ArrowDown: to.top - from.bottom }[key];
    const [start, end] = key === "ArrowLeft" || key === "ArrowRight" ? ["top", "bottom"] : ["left", "right"];
    const overlap = Math.min(from[end], to[end]) - Math.max(from[start], to[start]);
    return gap > -1 && overlap > 1 ? gap + Math.abs(to[start] - from[start]) / 1000 : Infinity;
  };
  const others = [...tile.parentNode.children].filter((other) => other !== tile && distance(other) < Infinity);
  return others.sort((one, other) => distance(one) - distance(other))[0];
}

// The addresses before and after the last step by keyboard. The next picture then takes the focus.
let step = null;

// Each tile has a positive weight, an address, a class, and the elements `title` and `figure`.
// `outer` is the address to which Backspace climbs, if there is one.
export function treemap(tiles, label, outer) {
  const [width, height] = innerWidth > 700 ? [1000, 400] : [350, 380];
  tiles = [...tiles].sort((one, other) => other.weight - one.weight);
  const boxes = layOut(tiles.map((tile) => tile.weight), width, height);
  const links = tiles.map((tile, index) => {
    const text = tile.title.textContent + ", " + tile.figure.textContent;
    const link = make("a", { class: "tile " + tile.kind, href: tile.address, title: text, "aria-label": text }, make("div", {}, tile.title, tile.figure));
    const box = boxes[index];
    const share = (part, whole) => (part * 100) / whole + "%";
    Object.assign(link.style, { left: share(box.x, width), top: share(box.y, height), width: share(box.width, width), height: share(box.height, height) });
    return link;
  });
  const keydown = (event) => {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    if (event.key === "Enter") step = { to: event.target.getAttribute("href") };
    else if (event.key === "Backspace" && outer) [step, location.hash] = [{ from: location.hash, to: outer }, outer];
    else if (event.key.startsWith("Arrow")) neighbor(event.target, event.key)?.focus();
    if (event.key === "Backspace" || event.key.startsWith("Arrow")) event.preventDefault();
  };
  const map = make("div", { class: "treemap", role: "group", "aria-label": label, tabindex: "-1", keydown }, links);
  if (links.length > 0) map.style.aspectRatio = width + " / " + height;
  if (step?.to === location.hash) (links.find((link) => link.getAttribute("href") === step.from) ?? links[0] ?? map).dataset.focus = "";
  step = null;
  return map;
}
