// The elements and formats that all views share.
// Everything that comes from the cell is inserted as text, never as markup.

export const filter = document.getElementById("filter");

export function make(name, options = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(options)) {
    if (value === undefined || value === false) continue;
    if (typeof value === "function") element.addEventListener(key, value);
    else element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...children.flat(9).filter((child) => child !== undefined && child !== null));
  return element;
}

export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) { value /= 1024; unit += 1; }
  return (unit === 0 ? Math.round(value) : value.toFixed(1)) + " " + units[unit];
}
export function duration(seconds) {
  const [size, unit] = [[86400, "d"], [3600, "h"], [60, "min"]].find(([least]) => seconds >= least) || [1, "s"];
  return Number((seconds / size).toFixed(1)) + " " + unit;
}
export const count = (value) => Math.round(value).toLocaleString("en");
export const percent = (part, whole) => (whole > 0 ? Math.min(100, (part * 100) / whole) : 0);
export const time = (text) => new Date(text).toLocaleString();
export const milliseconds = (value) => (value === null ? "–" : (value < 10 ? value.toFixed(1) : Math.round(value)) + " ms");

export const usageBar = (value) => bar(value, "used", value >= 95 ? " bad" : value >= 85 ? " warn" : "");
export const progressBar = (value, label) => bar(value, label, value >= 100 ? " good" : "");
export function bar(value, label, kind) {
  const fill = make("i");
  fill.style.width = value + "%";
  return make("div", { class: "bar" + kind, role: "img", "aria-label": label + " " + Math.round(value) + " %" }, fill);
}
export const note = (...text) => make("p", { class: "faint" }, text);
export const againstQuota = (used, quota, format) => (quota === null ? format(used)
  : make("div", {}, format(used) + " of " + format(quota), usageBar(percent(used, quota))));
export function card(title, value, ...more) {
  return make("div", { class: "card" }, make("span", { class: "faint" }, title), make("b", {}, value), more);
}
export function line(values, label) {
  const space = "http://www.w3.org/2000/svg";
  const svg = document.createElementNS(space, "svg");
  svg.setAttribute("class", "line");
  svg.setAttribute("viewBox", "0 0 59 20");
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("role", "img");
  svg.setAttribute("aria-label", label);
  const most = Math.max(1, ...values);
  const points = values.map((value, index) => index + (60 - values.length) + "," + (19 - (value / most) * 18));
  const shape = document.createElementNS(space, "polyline");
  shape.setAttribute("points", points.join(" "));
  svg.append(shape);
  return svg;
}
export function table(heads, rows, none) {
  if (rows.length === 0) return make("p", { class: "faint" }, none);
  const cell = (name, value) => {
    const isNumber = value && value.number !== undefined;
    const text = value && (isNumber ? value.number : value.wide);
    return make(name, { class: isNumber ? "number" : value && value.wide ? "wide" : undefined }, text ?? value ?? "");
  };
  return make("div", { class: "scroll card" }, make("table", {},
    make("thead", {}, make("tr", {}, heads.map((head) => cell("th", head)))),
    make("tbody", {}, rows.map((row) => make("tr", {}, row.map((value) => cell("td", value)))))));
}

// The address of a view. The path comes last, because it may contain commas.
export const address = (page, ...parts) => "#/" + page + "/" + encodeURIComponent(parts.join(","));
// The inverse: the parts of a view's argument, with a default for each that is missing.
export function partsOf(argument, ...defaults) {
  const parts = argument?.split(",") ?? [];
  return defaults.map((fallback, index) => (index < defaults.length - 1 ? parts[index] : parts.slice(index).join(",")) || fallback);
}
// Links to the alternatives of a setting, which are [value, text].
export function choice(label, chosen, alternatives, addressOf) {
  return make("div", { class: "choice", role: "group", "aria-label": label },
    alternatives.map(([value, text]) => make("a", { href: addressOf(value), "aria-current": value === chosen && "true" }, text)));
}
// A field that opens another address when it is submitted.
export function field(label, options, addressOf) {
  const input = make("input", { autocomplete: "off", spellcheck: "false", ...options });
  const submit = (event) => { event.preventDefault(); location.hash = addressOf(input.value); };
  return make("form", { submit }, make("label", {}, make("span", { class: "faint" }, label), input), make("button", {}, "Show"));
}

// The first items that match the filter, and a note if there are more.
export function select(items, namesOf) {
  const matching = items.filter((item) => namesOf(item).some((name) => name?.includes(filter.value)));
  const shown = matching.slice(0, 200);
  return [shown, omitted(shown.length, matching.length)];
}
export const omitted = (shown, total) => (shown === total ? null
  : make("p", { class: "faint" }, "The first " + count(shown) + " of " + count(total) + " are shown. Use the filter to find others."));
export const unlessFiltered = (text) => (filter.value === "" ? text : "Nothing matches the filter.");
