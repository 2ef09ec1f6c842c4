// The views of the cell: its health, servers, clients, load and events.

import { ask } from "./api.js";
import {
  bytes, card, count, filter, line, make, milliseconds, omitted, percent, progressBar, select, table, time, unlessFiltered, usageBar,
} from "./elements.js";

const trend = { requests: [], p99: [] };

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

export async function health() {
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
}

export async function servers(name) {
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
}

export async function copies() {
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
}

export async function clients() {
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
}

// The master sorts, filters and limits the tenants. `view` is "GROUPING,ORDER".
export async function tenants(view = "key,requests") {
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
}

export async function events() {
  const found = await ask("events");
  return [make("h1", {}, "Events of the last week"),
    table(["time", "event"], found.events.reverse().map((event) => [time(event.time), { wide: event.text }]), "No events.")];
}
