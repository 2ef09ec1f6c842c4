// The status page of a master. It fetches the reports that the commands print with --json.
// Everything that comes from the cell is inserted as text, never as markup.
"use strict";

const main = document.getElementById("main");
const state = document.getElementById("state");
const filter = document.getElementById("filter");
const trend = { requests: [], p99: [] };
let round = 0;
let open = 0;

// The read-only token is in the fragment of the URL that `martlet web` prints.
function takeKey() {
  if (!/^#([0-9a-f]{1,16}-)?[0-9a-f]{64}$/.test(location.hash)) return;
  sessionStorage.setItem("key", location.hash.slice(1));
  history.replaceState(null, "", "#/");
}
takeKey();

function make(name, options = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(options)) {
    if (value === undefined || value === false) continue;
    if (key === "click") element.addEventListener("click", value);
    else element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...children.flat().filter((child) => child !== undefined && child !== null));
  return element;
}

async function ask(what, argument) {
  const query = argument === undefined ? "" : "?" + encodeURIComponent(argument);
  const answer = await fetch("api/" + what + query, {
    headers: { authorization: "Bearer " + (sessionStorage.getItem("key") || "") },
  });
  if (answer.status === 401) throw new Locked();
  if (!answer.ok) throw new Error((await answer.text()).trim() || "the master did not answer");
  return answer.json();
}
class Locked extends Error {}

function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) { value /= 1024; unit += 1; }
  return (unit === 0 ? Math.round(value) : value.toFixed(1)) + " " + units[unit];
}
function duration(seconds) {
  const [size, unit] = [[86400, "d"], [3600, "h"], [60, "min"]].find(([least]) => seconds >= least) || [1, "s"];
  return Number((seconds / size).toFixed(1)) + " " + unit;
}
const count = (value) => Math.round(value).toLocaleString("en");
const percent = (part, whole) => (whole > 0 ? Math.min(100, (part * 100) / whole) : 0);
const time = (text) => new Date(text).toLocaleString();
const milliseconds = (value) => (value === null ? "–" : (value < 10 ? value.toFixed(1) : Math.round(value)) + " ms");

const usageBar = (value) => bar(value, "used", value >= 95 ? " bad" : value >= 85 ? " warn" : "");
const progressBar = (value, label) => bar(value, label, value >= 100 ? " good" : "");
function bar(value, label, kind) {
  const fill = make("i");
  fill.style.width = value + "%";
  return make("div", { class: "bar" + kind, role: "img", "aria-label": label + " " + Math.round(value) + " %" }, fill);
}
function card(title, value, ...more) {
  return make("div", { class: "card" }, make("span", { class: "faint" }, title), make("b", {}, value), more);
}
function line(values, label) {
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
function table(heads, rows, none) {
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

// The first items that match the filter, and a note if there are more.
function select(items, namesOf) {
  const matching = items.filter((item) => namesOf(item).some((name) => name?.includes(filter.value)));
  const shown = matching.slice(0, 200);
  return [shown, omitted(shown.length, matching.length)];
}
const omitted = (shown, total) => (shown === total ? null
  : make("p", { class: "faint" }, "The first " + count(shown) + " of " + count(total) + " are shown. Use the filter to find others."));
const unlessFiltered = (text) => (filter.value === "" ? text : "Nothing matches the filter.");

const critical = {
  NO_QUORUM: "The masters have no quorum", DATA_LOST: "Data is lost", WRITES_FAIL: "Writes fail",
  SETS_HELD: "The restore is not finished", MASTERS_LOST_STATE: "The masters lost metadata",
  SET_UNAVAILABLE: "Data is unavailable", SET_NOT_SERVING: "Writes are blocked", NO_PLACE: "New data cannot be placed",
};
function headline(health) {
  const causes = health.findings.filter((finding) => finding.severity === "CRITICAL").map((finding) => critical[finding.id] || finding.id);
  return { OK: "✓ Healthy", WARNING: "! Needs attention", CRITICAL: "✕ " + causes.join(". ") }[health.health] || "? Health is unknown";
}

// `top` waits for every server, so a page takes the previous sample if the next one is late.
const noLoad = { servers: [], operations: [], clients: [] };
let lastLoad = noLoad;
let nextLoad = null;
async function askLoad() {
  nextLoad ??= ask("top").catch(() => noLoad).then((sample) => { lastLoad = sample; nextLoad = null; });
  await Promise.race([nextLoad, new Promise((resolve) => setTimeout(resolve, 1500))]);
  return lastLoad;
}

// Long texts and lists start collapsed, so that all findings fit on the screen. The keys of the
// open ones are remembered, because each refresh builds the page again.
const expanded = new Set();
function collapsed(key, summary, lines) {
  const details = make("details", {}, make("summary", {}, summary), lines.map((line) => make("p", {}, line)));
  details.open = expanded.has(key);
  details.addEventListener("toggle", () => (details.open ? expanded.add(key) : expanded.delete(key)));
  return details;
}
function causeOf({ id, cause }) {
  return cause.length <= 240 ? make("p", {}, cause) : collapsed(id, cause.slice(0, 160) + "…", [cause]);
}
function filesOf({ id, files }) {
  const paths = [...new Set(files.map((file) => file.path))].filter(Boolean);
  return paths.length === 0 ? null : collapsed(id + " files", "affected files: " + count(paths.length), paths);
}

const pages = {
  async ""() {
    // The health report is available even when the other queries fail.
    const [health, status, top] = await Promise.all([ask("health"),
      ask("status").catch(() => null), askLoad()]);
    const kind = { OK: "good", WARNING: "warn" }[health.health] || "bad";
    const findings = health.findings.map((finding) => make("div", { class: "card finding " + (finding.severity === "CRITICAL" ? "bad" : "warn") },
      make("b", {}, finding.id), causeOf(finding),
      make("p", { class: "faint" }, "next: ", make("code", {}, finding.next)),
      filesOf(finding)));
    const requests = top.servers.reduce((sum, server) => sum + server.requests_per_second, 0);
    const slowest = Math.max(0, ...top.operations.map((operation) => operation.p99_ms || 0));
    for (const [list, value] of [[trend.requests, requests], [trend.p99, slowest]]) {
      list.push(value);
      if (list.length > 60) list.shift();
    }
    const used = status ? percent(status.used, status.capacity) : 0;
    const lacking = health.redundancy ? health.redundancy.sets_lacking : 0;
    return [
      make("div", { class: "card banner " + kind }, make("div", {}, make("b", {}, headline(health)),
        make("div", {}, make("span", {}, health.findings.length === 0 ? "No findings." : health.findings.length === 1 ? "1 finding." : health.findings.length + " findings, most severe first.")))),
      findings,
      health.muted.length > 0 ? make("p", { class: "faint" }, "muted: " + health.muted.join(", ")) : null,
      status && make("h2", {}, "Overview"),
      status && make("div", { class: "cards" },
        card("Raw space", bytes(status.capacity - status.used) + " free", usageBar(used), make("span", { class: "faint" }, bytes(status.used) + " of " + bytes(status.capacity) + " used; room for about "
          + bytes(Math.max(0, status.capacity - status.used) / status.goal) + " of files at goal " + status.goal)),
        card("Replicas", lacking > 0 ? count(lacking) + " sets degraded" : status.sets.waiting > 0 ? count(status.sets.waiting) + " sets waiting" : "complete",
          make("span", { class: "faint" }, lacking === 0 ? count(status.sets.total) + " sets" : bytes(health.redundancy.bytes_to_copy) + " to copy")),
        status.coded_bytes > 0 ? card("Stripes", status.redundancy.groups_lacking > 0 ? count(status.redundancy.groups_lacking) + " groups degraded" : "complete",
          make("span", { class: "faint" }, bytes(status.coded_bytes) + " coded, " + bytes(status.redundancy.bytes_to_rebuild) + " to rebuild")) : null,
        card("Content", bytes(status.file_bytes), make("span", { class: "faint" }, count(status.files) + " files, " + count(status.directories) + " directories")),
        card("Requests per second", top === noLoad ? "–" : count(requests), line(trend.requests, "requests per second")),
        card("Latency (p99)", milliseconds(top === noLoad ? null : slowest), line(trend.p99, "milliseconds")),
        card("Clients", count(status.sessions), make("a", { href: "#/clients" }, "list clients"))),
    ];
  },

  async servers(name) {
    if (name) {
      const found = await ask("explain", name);
      const server = found.chunkservers[0];
      return [
        make("h1", {}, server.name),
        make("p", {}, server.state, server.drain ? "; " + server.drain : ""),
        table(["disk", { number: "used" }, { number: "capacity" }, "new data"], server.disks.map((disk) => [disk.id,
          { number: bytes(disk.used) }, { number: bytes(disk.capacity) }, disk.takes_new_data ? "accepted" : disk.obstacle]), "No disks."),
        make("p", {}, count(server.sets.length) + " replica sets, primary of " + count(server.primaries)),
        make("a", { href: "#/servers" }, "all servers"),
      ];
    }
    const [status, top] = await Promise.all([ask("status"), askLoad()]);
    const load = new Map(top.servers.map((server) => [server.name, server]));
    const hosts = new Map();
    const place = (rack, address, box) => {
      const host = address.replace(/:\d+$/, "");
      const key = JSON.stringify([rack, host]);
      if (!hosts.has(key)) hosts.set(key, { rack, host, boxes: [] });
      hosts.get(key).boxes.push(box);
    };
    // Servers that are down come first, so that the limit omits running ones.
    const [servers, more] = select(status.chunkservers.sort((one, other) => one.up - other.up), (server) => [server.name, server.address, server.rack]);
    for (const server of servers) {
      const capacity = server.disks.reduce((sum, disk) => sum + disk.capacity, 0);
      const used = server.disks.reduce((sum, disk) => sum + disk.used, 0);
      const now = load.get(server.name);
      place(server.rack, server.address, make("div", { class: "card" },
        make("a", { href: "#/servers/" + encodeURIComponent(server.name) }, server.name), " ",
        make("span", { class: server.up ? "good" : "bad" }, server.up ? "● up" : "○ down for " + server.silent_seconds + " s"),
        usageBar(percent(used, capacity)),
        make("div", { class: "faint" }, bytes(used) + " of " + bytes(capacity) + (server.medium ? ", " + server.medium : "")),
        now && server.up ? make("div", { class: "faint" }, count(now.requests_per_second) + " requests/s, in " + bytes(now.received_per_second || 0) + "/s, sync " + milliseconds(now.sync_p99_ms)) : null));
    }
    for (const master of status.masters) {
      place("", master.address, make("div", { class: "card" }, "master " + master.id + " ",
        make("span", { class: master.up ? "good" : "bad" }, master.up ? "● " + (master.leader ? "leader" : "up") : "○ down")));
    }
    const sorted = [...hosts.values()].sort((one, other) => (one.rack + one.host).localeCompare(other.rack + other.host));
    return [make("h1", {}, "Hosts and servers"), more, sorted.map((host) => make("section", { class: "host" },
      make("header", {}, host.host, host.rack ? make("span", { class: "faint" }, " in rack " + host.rack) : null),
      make("div", { class: "cards" }, host.boxes)))];
  },

  async copies() {
    const [plan, health] = await Promise.all([ask("rebalance"), ask("health")]);
    const redundancy = health.redundancy || {};
    const tasks = plan.under_way.map((task) => make("div", { class: "card" }, "set " + task.set, progressBar(task.percent, "copied"), make("div", { class: "faint" }, task.text)));
    return [
      make("h1", {}, "Replication in progress"),
      make("p", {}, redundancy.sets_lacking > 0
        ? count(redundancy.sets_lacking) + " sets are under-replicated, " + bytes(redundancy.bytes_to_copy) + " to copy" + (redundancy.seconds === null ? "" : ", about " + count(redundancy.seconds) + " s")
        : redundancy.groups_lacking > 0 ? count(redundancy.groups_lacking) + " groups lack shards, " + bytes(redundancy.bytes_to_rebuild) + " to rebuild"
        : redundancy.seconds === null ? "Some sets are waiting for a replica that is down or not ready." : "Every set has all its replicas."),
      tasks.length > 0 ? make("div", { class: "cards" }, tasks) : make("p", { class: "faint" }, "Nothing is being copied."),
      make("h2", {}, "Latest rebalance plan"),
      plan.plan === null ? make("p", { class: "faint" }, "No plan has been applied.") : make("div", { class: "card" }, "plan " + plan.plan + ": " + plan.state,
        progressBar(percent(plan.done + plan.skipped, plan.moves), "done"), make("div", { class: "faint" }, count(plan.done) + " of " + count(plan.moves) + " moves done, " + count(plan.skipped) + " skipped")),
    ];
  },

  async clients() {
    const [clients, top] = await Promise.all([ask("clients"), askLoad()]);
    const load = new Map(top.clients.map((client) => [client.name, client]));
    const hasProblems = (client) => client.lost_files > 0 || client.unreachable?.length > 0;
    const [shown, more] = select(clients.sort((one, other) => hasProblems(other) - hasProblems(one)), (client) => [client.client, client.address, client.key]);
    return [make("h1", {}, "Clients"), more, table(["client", "address", "key", "last seen", { number: "requests/s" }, { number: "bytes/s" }, { number: "directories" }, { number: "locks" }, "problems"],
      shown.map((client) => {
        const now = load.get(client.client);
        const problems = (client.unreachable ?? []).map((server) => "cannot reach " + server);
        if (client.lost_files > 0) problems.push("lost writes to " + count(client.lost_files) + " files");
        return [{ wide: client.client }, client.address ?? "–", client.key ?? "–", client.silent_seconds + " s ago", { number: now ? count(now.requests_per_second) : "0" },
          { number: now ? bytes(now.bytes_per_second) : "–" }, { number: count(client.directories) }, { number: count(client.locks) }, { wide: problems.join("; ") }];
      }), unlessFiltered("No clients are connected."))];
  },

  async volumes(path) {
    const link = (page, text, target) => make("a", { href: "#/" + page + "/" + encodeURIComponent(target) }, text);
    const usage = (used, quota, format) => (quota === null ? format(used)
      : make("div", {}, format(used) + " of " + format(quota), usageBar(percent(used, quota))));
    const schedule = (volume) => ["hourly", "daily", "weekly", "monthly"].filter((kind) => volume[kind] > 0).map((kind) => volume[kind] + " " + kind)
      .concat(volume.lock_seconds > 0 ? ["locked for " + duration(volume.lock_seconds)] : []).join(", ") || "–";
    const note = (text) => make("span", { class: "faint" }, text);
    const mirrorCard = (mirror) => card("mirror age", mirror.age_seconds === null ? "–" : duration(mirror.age_seconds),
      note(mirror.max_age_seconds > 0 ? "warns after " + duration(mirror.max_age_seconds) : "never warns"));
    if (path) {
      const [found, all] = await Promise.all([ask("snapshots", path), ask("volumes")]);
      const volume = all.volumes.find((other) => other.id === found.volume);
      if (!volume) throw new Error(found.volume + " is no longer a volume");
      return [make("h1", {}, "Volume ", link("files", volume.id, volume.id)),
        make("div", { class: "cards" },
          card("used", usage(volume.bytes, volume.quota_bytes, bytes)), card("files", usage(volume.files, volume.quota_files, count)),
          volume.metadata_bytes > 0 ? card("metadata", usage(volume.metadata_bytes, volume.metadata_limit_bytes, bytes)) : null,
          volume.code === null && volume.coded_bytes === 0 ? null
            : card("coded", bytes(volume.coded_bytes), note(volume.code === null ? "no code" : volume.code + " after " + duration(volume.cold_after_seconds))),
          card("deleted files", count(volume.deleted_files), note(bytes(volume.deleted_bytes))), volume.mirror && mirrorCard(volume.mirror)),
        make("h2", {}, "Settings"),
        table(["state", "goal", "media", "schedule", "deleted files are kept", "snapshot directory"], [[volume.text,
          volume.goal + (volume.own_goal === null ? " (inherited)" : ""),
          volume.media + (volume.code === null ? "" : ", stripes on " + volume.cold_media), schedule(volume), duration(volume.keep_deleted_seconds), volume.snapshot_dir]]),
        make("h2", {}, "Snapshots of " + volume.id),
        table(["name", "taken", "kind", { number: "size" }, { number: "files" }, "holds", "locked until"], found.snapshots.reverse().map((snapshot) => [
          { wide: link("files", snapshot.id, snapshot.path) }, time(snapshot.time), snapshot.kind,
          { number: bytes(snapshot.bytes) }, { number: count(snapshot.files) }, snapshot.holds.join(", "),
          snapshot.locked_until === null ? "" : time(snapshot.locked_until)]), "No snapshots."),
        make("p", {}, make("a", { href: "#/volumes" }, "all volumes"))];
    }
    const [shown, more] = select((await ask("volumes")).volumes, (volume) => [volume.id]);
    return [make("h1", {}, "Volumes"), more,
      table(["volume", "used", "files", "goal", { number: "snapshots" }, "schedule", { number: "deleted" }, "state"], shown.map((volume) => [
        { wide: link("volumes", volume.id, volume.id) }, usage(volume.bytes, volume.quota_bytes, bytes), usage(volume.files, volume.quota_files, count),
        count(volume.goal) + (volume.code === null ? "" : ", then " + volume.code), { number: count(volume.snapshots) }, schedule(volume), { number: bytes(volume.deleted_bytes) }, volume.text]),
      unlessFiltered("No volumes. martlet volume create makes one."))];
  },

  // The master sorts, filters and limits the tenants. `view` is "GROUPING,ORDER".
  async tenants(view = "key,requests") {
    const [grouping, order] = view.split(",");
    const found = await ask("tenants", [grouping, order, filter.value].join(","));
    if (!found.tenants) throw new Error("The leader does not count requests by tenant: upgrade the masters.");
    const link = (text, ...target) => (target.join(",") === view ? make("b", {}, text) : make("a", { href: "#/tenants/" + target.join(",") }, text));
    const sorter = (text, by) => ({ number: link(text, grouping, by) });
    const size = (value) => ({ number: value === null ? "–" : bytes(value) });
    return [make("h1", {}, "Tenants"),
      make("p", {}, link("by key", "key", order), " · ", link("by volume", "volume", order)),
      found.includes_disks ? null : make("p", { class: "faint" }, "In a cell of this size, the page counts only metadata requests. martlet top --tenants includes reads and writes."),
      omitted(found.tenants.length, found.tenant_count),
      table([...["key", "volume"].map((name) => (name === grouping ? link(name, grouping, "name") : name)),
        sorter("requests/s", "requests"), sorter("bytes/s", "traffic"), sorter("stored", "stored"), sorter("metadata", "metadata")],
      found.tenants.map((tenant) => [tenant.key ?? (tenant.key_count > 0 ? count(tenant.key_count) + " keys" : "–"),
        { wide: tenant.volume === null ? "–" : make("a", { href: "#/volumes/" + encodeURIComponent(tenant.volume) }, tenant.volume) },
        { number: count(tenant.requests_per_second) }, size(found.includes_disks ? tenant.bytes_per_second : null), size(tenant.stored_bytes), size(tenant.metadata_bytes)]),
      "Nothing matches the filter.")];
  },

  async events() {
    const found = await ask("events");
    return [make("h1", {}, "Events of the last week"),
      table(["time", "event"], found.events.reverse().map((event) => [time(event.time), { wide: event.text }]), "No events.")];
  },

  async files(path) {
    path = path || "/";
    const parts = path.split("/").filter((part) => part !== "");
    const link = (text, target) => make("a", { href: "#/files/" + encodeURIComponent(target) }, text);
    const trail = [link("/", "/"), parts.map((part, index) => [" ", link(part, "/" + parts.slice(0, index + 1).join("/")), index < parts.length - 1 ? " /" : ""])].flat(2);
    const below = (name) => (path === "/" ? "" : path) + "/" + name;
    const own = (await ask("info", path)).entries[0];
    const head = make("h1", {}, trail);
    if (own.kind === "directory") {
      const listed = (await ask("list", path)).entries;
      const shown = listed.slice(0, 2000);
      return [head, table(["name", { number: "size" }, "modified"], shown.map((entry) => [
        { wide: link(entry.name + (entry.kind === "directory" ? "/" : ""), below(entry.name)) },
        { number: entry.kind === "file" ? bytes(entry.size) : entry.kind }, time(entry.modified)]), "The directory is empty."),
        listed.length > shown.length ? make("p", { class: "faint" }, "Only the first 2,000 entries are shown.") : null];
    }
    const explained = own.kind === "file" && own.chunks > 0 ? await ask("explain", path) : { sets: [] };
    return [head, make("div", { class: "cards" }, card("Size", bytes(own.size)),
      card("Replicas", own.fewest_copies === null ? "–" : own.fewest_copies + " of " + own.goal), card("Chunks", count(own.chunks))),
      explained.sets.map((set) => [make("h2", {}, "Set " + set.id),
        table(["chunk server", "replica", "placement"], set.members.map((member) => [member.chunkserver + (member.primary ? " (primary)" : ""), member.state,
          { wide: (set.here_because.find((reason) => reason.id === member.id) || {}).reason || "" }]), "No replicas."),
        make("p", { class: "faint" }, "in progress: " + set.under_way)])];
  },
};

const failure = (text) => [make("h1", {}, "The request failed"), make("pre", { class: "bad" }, text)];

function lock() {
  const field = make("input", { "aria-label": "token", autocomplete: "off" });
  return [make("h1", {}, "Token required"),
    make("p", {}, "Run ", make("code", {}, "martlet web"), " with a monitor's or an administrator's key. Open a URL that it prints, or paste the token at its end here."),
    field, make("p", {}, make("button", { click: () => { sessionStorage.setItem("key", field.value.replace(/^.*#/, "").trim()); show(); } }, "Open"))];
}

async function show(isAgain = false) {
  const mine = (round += 1);
  open += 1;
  try { await draw(mine, isAgain); } finally { open -= 1; }
}
async function draw(mine, isAgain) {
  const [, page = "", ...rest] = location.hash.split("/");
  const fill = pages[page] || pages[""];
  filter.hidden = page !== "tenants" && !(["servers", "clients", "volumes"].includes(page) && rest.length === 0);
  if (filter.dataset.page !== page) filter.value = "";
  filter.dataset.page = page;
  for (const link of document.querySelectorAll("nav a")) {
    const isHere = link.getAttribute("href") === "#/" + page;
    if (isHere) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  if (!isAgain) {
    state.textContent = "";
    main.replaceChildren(make("p", { class: "faint", role: "status" }, "Loading…"));
  }
  let content;
  try {
    content = await fill(rest.length > 0 ? decodeURIComponent(rest.join("/")) : undefined);
    if (mine === round) state.textContent = "as of " + new Date().toLocaleTimeString();
  } catch (error) {
    if (mine !== round) return;
    if (error instanceof Locked) {
      state.textContent = "";
      return main.replaceChildren(...lock());
    }
    state.textContent = "no answer; the data is out of date";
    if (isAgain) return;
    content = failure(error.message);
  }
  if (mine !== round) return;
  main.replaceChildren(...[content].flat(9).filter((part) => part));
}

window.addEventListener("hashchange", () => {
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
  takeKey();
  show();
});
let typing;
filter.addEventListener("input", () => {
  clearTimeout(typing);
  typing = setTimeout(() => show(true), 400);
});
// Files and events are not refreshed, so that they stay in place while somebody reads them.
setInterval(() => {
  const isMoving = !/^#\/(files|events)/.test(location.hash) && main.querySelector("input") === null;
  if (!document.hidden && isMoving && open === 0) show(true);
}, 4000);
show();
