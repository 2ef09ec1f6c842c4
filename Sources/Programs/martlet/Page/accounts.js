// The views of who uses the space and who changed what: directories, owners and the history.

import { ask } from "./api.js";
import { address, againstQuota, bytes, choice, count, field, make, note, partsOf, percent, table, time } from "./elements.js";
import { heading, name, namesOf, pathOf, viewsOf } from "./paths.js";
import { treemap } from "./treemap.js";

const controls = (...parts) => make("div", { class: "controls" }, parts);
const counted = (value, one, many = one + "s") => count(value) + " " + (value === 1 ? one : many);
const pathField = (addressOf) => field("Go to", { placeholder: "/path", required: true, pattern: "/.*" }, addressOf);

// The parts into which a directory divides. Those after the first `skip` are a view of their own.
function partsOfSpace(found, skip, here) {
  const parts = found.subdirectories.map((inner, index) => ({
    ...inner, label: () => name(namesOf(inner.path).at(-1)), kind: "hue" + (index % 7), address: here(0, inner.path),
  }));
  if (found.others) {
    const label = () => make("span", {}, counted(found.others.count, "other directory", "other directories"));
    parts.push({ ...found.others, label, kind: "others", address: here(skip + found.subdirectories.length) });
  }
  if (skip === 0 && found.own.files > 0) {
    parts.push({ ...found.own, label: () => make("span", {}, "Files in this directory"), kind: "own", address: address("files", found.path) });
  }
  return parts;
}

export async function space(argument) {
  const [order, skipped, path] = partsOf(argument, "size", "0", "/");
  const found = await ask("space", [order, skipped, path].join(","));
  const [skip, measure] = [Number(skipped), order === "files" ? "files" : "bytes"];
  const here = (first, target = found.path) => address("space", order, first, target);
  const names = namesOf(found.path);
  const outer = skip > 0 ? here(0) : names.length > 0 && here(0, pathOf(names.slice(0, -1)));
  const parts = partsOfSpace(found, skip, here);
  const tiles = parts.filter((part) => part[measure] > 0).map((part) => ({
    weight: part[measure], address: part.address, kind: part.kind, title: part.label(),
    figure: make("span", {}, measure === "files" ? counted(part.files, "file") : bytes(part.bytes)),
  }));
  const { totals } = found;
  return [
    heading(found.path, (target) => here(0, target)),
    controls(viewsOf(found.path, "Space"),
      choice("The area of a tile", order, [["size", "by size"], ["files", "by files"]], (other) => address("space", other, 0, found.path)),
      pathField((target) => here(0, target))),
    make("p", {}, make("b", {}, bytes(totals.bytes)), " in " + counted(totals.files, "file") + " and " + counted(totals.directories - 1, "directory", "directories")
      + ", last changed " + time(totals.changed)),
    skip > 0 ? note("The " + count(skip) + " largest directories are left out. ", make("a", { href: here(0) }, "Show the largest")) : null,
    treemap(tiles, "Space by directory", outer),
    make("p", { class: "faint keys" }, "Arrow keys move between tiles, Enter descends, and Backspace climbs."),
    table(["directory", { number: "size" }, { number: "share" }, { number: "files" }, { number: "directories" }, "last change"], parts.map((part) => [
      { wide: [make("span", { class: "swatch " + part.kind }), make("a", { href: part.address }, part.label())] },
      { number: bytes(part.bytes) }, { number: percent(part[measure], totals[measure]).toFixed(1) + " %" }, { number: count(part.files) },
      { number: part.directories === undefined ? "" : count(part.directories) }, part.changed && time(part.changed)]), "No files or directories."),
  ];
}

export async function owners(argument) {
  const [kind, order, wanted, path] = partsOf(argument, "user", "size", "", "/");
  const [found, { volumes }] = await Promise.all([ask("owners", [kind, order, wanted, path].join(",")), ask("volumes")]);
  const other = (changed) => address("owners", ...Object.values({ kind, order, wanted, path, ...changed }));
  const paths = [...new Set(["/", ...volumes.map((volume) => volume.id)])];
  const places = make("select", { change: () => { location.hash = other({ path: paths[places.selectedIndex] }); } },
    paths.map((each) => make("option", { selected: each === found.volume }, each === "/" ? "the whole cell" : name(each).textContent)));
  const each = found.owners.find((owner) => owner.number === null);
  const listed = found.owners.filter((owner) => owner !== each);
  const total = found.count - (each ? 1 : 0);
  const limits = each ? [each.quota_bytes !== null && bytes(each.quota_bytes), each.quota_files !== null && counted(each.quota_files, "file")].filter(Boolean) : [];
  const source = (owner) => (owner.own_quota_bytes || owner.own_quota_files ? "own" : owner.percent === null ? "none" : "default");
  return [
    make("h1", {}, "Usage by owner", found.volume === null ? "" : [" in ", name(found.volume)]),
    controls(make("label", {}, make("span", { class: "faint" }, "Volume"), places),
      choice("Owners", kind, [["user", "users"], ["group", "groups"]], (value) => other({ kind: value, wanted: "" })),
      choice("Order", order, [["size", "by size"], ["files", "by files"], ["percent", "fullest"]], (value) => other({ order: value })),
      field("Find", { type: "search", placeholder: "name or number", value: wanted, pattern: "[^,]*" }, (value) => other({ wanted: value.trim() }))),
    limits.length > 0 ? make("p", {}, "By default, each " + kind + " may have " + limits.join(" and ") + ".") : null,
    listed.length < total ? note("The first " + count(listed.length) + " of " + count(total) + " are shown.") : null,
    table([kind, { number: "number" }, "used", "files", { number: "full" }, "quota"], listed.map((owner) => [
      owner.name === null ? String(owner.number) : name(owner.name), { number: String(owner.number) },
      againstQuota(owner.bytes, owner.quota_bytes, bytes), againstQuota(owner.files, owner.quota_files, count),
      { number: owner.percent === null ? "–" : owner.percent + " %" }, source(owner)]),
    wanted === "" ? "Nobody has files here." : "This " + kind + " has no files and no quota here."),
  ];
}

// The paths of a change. Each leads to its own history.
function subjectOf(change, addressOf) {
  const place = (path) => (path === null ? make("span", { class: "faint" }, "elsewhere")
    : make(change.abridged ? "span" : "a", { href: !change.abridged && addressOf(path) }, name(change.kind === "directory" && path !== "/" ? path + "/" : path)));
  const arrow = { moved: " → ", exchanged: " ↔ " }[change.change];
  const { permissions } = change;
  return [arrow && [place(change.old_path), arrow], place(change.path),
    permissions && make("span", { class: "faint" }, " " + permissions.mode + " " + permissions.user + ":" + permissions.group)];
}

// A Unix time as the value of a field for a local time.
function localTime(seconds) {
  const date = new Date(seconds * 1000);
  return new Date(date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
}

export async function changes(argument) {
  const [length, end, before, path] = partsOf(argument, "", "", "", "/");
  const found = await ask("changes", [length, end, before, path].join(","));
  const other = (changed) => address("changes", ...Object.values({ length, end, before: "", path, ...changed }));
  const of = (target) => other({ path: target });
  const known = (text) => (text === null ? "–" : name(String(text)));
  const lengths = [["3600", "hour"], ["86400", "day"], ["604800", "week"], ["2592000", "30 days"], ["", "all"]];
  const list = table(["time", "change", "path", "user", "program", "host", "key"], found.changes.map((change) => [
    time(change.time), change.change, { wide: subjectOf(change, of) }, known(change.user_name ?? change.user), known(change.program), known(change.host), known(change.key)]),
  found.older === null ? "No changes in this time." : "None of the changes that were searched concerns this path. Older ones remain.");
  return [
    heading(found.path, of),
    controls(viewsOf(found.path, "Changes"), choice("Time range", length, lengths, (value) => other({ length: value })),
      field("Until", { type: "datetime-local", min: "1970-01-02T00:00", max: "2100-01-01T00:00", value: end !== "" && localTime(end) },
        (value) => other({ end: value && new Date(value) / 1000 })),
      pathField(of)),
    found.unrecorded.map((each) => note(name(each), " keeps no history of its own. For a volume, ", make("code", {}, "martlet volume set --changes"), " turns it on.")),
    found.complete_since && note("The history is complete since " + time(found.complete_since) + "."),
    make("div", { class: "history" }, list),
    make("p", { class: "controls" }, before === "" ? null : make("a", { href: other({}) }, "Newest changes"),
      found.older === null ? null : make("a", { href: other({ before: found.older }) }, "Older changes")),
  ];
}
