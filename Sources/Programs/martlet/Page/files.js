// The views of volumes and files.

import { ask } from "./api.js";
import { address, againstQuota, bytes, card, count, duration, make, select, table, time, unlessFiltered } from "./elements.js";
import { below, heading, name, viewsOf } from "./paths.js";

const link = (page, text, target) => make("a", { href: address(page, target) }, name(text));

export async function volumes(path) {
  const schedule = (volume) => ["hourly", "daily", "weekly", "monthly"].filter((kind) => volume[kind] > 0).map((kind) => volume[kind] + " " + kind)
    .concat(volume.lock_seconds > 0 ? ["locked for " + duration(volume.lock_seconds)] : []).join(", ") || "–";
  const remark = (text) => make("span", { class: "faint" }, text);
  const mirrorCard = (mirror) => card("mirror age", mirror.age_seconds === null ? "–" : duration(mirror.age_seconds),
    remark(mirror.max_age_seconds > 0 ? "warns after " + duration(mirror.max_age_seconds) : "never warns"));
  if (path) {
    const [found, all] = await Promise.all([ask("snapshots", path), ask("volumes")]);
    const volume = all.volumes.find((other) => other.id === found.volume);
    if (!volume) throw new Error(found.volume + " is no longer a volume");
    return [make("h1", {}, "Volume ", link("files", volume.id, volume.id)),
      make("div", { class: "controls" }, viewsOf(volume.id), make("a", { href: address("owners", "user", "size", "", volume.id) }, "Usage by owner")),
      make("div", { class: "cards" },
        card("used", againstQuota(volume.bytes, volume.quota_bytes, bytes)), card("files", againstQuota(volume.files, volume.quota_files, count)),
        volume.metadata_bytes > 0 ? card("metadata", againstQuota(volume.metadata_bytes, volume.metadata_limit_bytes, bytes)) : null,
        volume.code === null && volume.coded_bytes === 0 ? null
          : card("coded", bytes(volume.coded_bytes), remark(volume.code === null ? "no code" : volume.code + " after " + duration(volume.cold_after_seconds))),
        card("deleted files", count(volume.deleted_files), remark(bytes(volume.deleted_bytes))), volume.mirror && mirrorCard(volume.mirror)),
      make("h2", {}, "Settings"),
      table(["state", "goal", "media", "schedule", "deleted files are kept", "snapshot directory"], [[volume.text,
        volume.goal + (volume.own_goal === null ? " (inherited)" : ""),
        volume.media + (volume.code === null ? "" : ", stripes on " + volume.cold_media), schedule(volume), duration(volume.keep_deleted_seconds), volume.snapshot_dir]]),
      make("h2", {}, "Snapshots of ", name(volume.id)),
      table(["name", "taken", "kind", { number: "size" }, { number: "files" }, "holds", "locked until"], found.snapshots.reverse().map((snapshot) => [
        { wide: link("files", snapshot.id, snapshot.path) }, time(snapshot.time), snapshot.kind,
        { number: bytes(snapshot.bytes) }, { number: count(snapshot.files) }, snapshot.holds.join(", "),
        snapshot.locked_until === null ? "" : time(snapshot.locked_until)]), "No snapshots."),
      make("p", {}, make("a", { href: "#/volumes" }, "all volumes"))];
  }
  const [shown, more] = select((await ask("volumes")).volumes, (volume) => [volume.id]);
  return [make("h1", {}, "Volumes"), more,
    table(["volume", "used", "files", "goal", { number: "snapshots" }, "schedule", { number: "deleted" }, "state"], shown.map((volume) => [
      { wide: link("volumes", volume.id, volume.id) }, againstQuota(volume.bytes, volume.quota_bytes, bytes), againstQuota(volume.files, volume.quota_files, count),
      count(volume.goal) + (volume.code === null ? "" : ", then " + volume.code), { number: count(volume.snapshots) }, schedule(volume), { number: bytes(volume.deleted_bytes) }, volume.text]),
    unlessFiltered("No volumes. martlet volume create makes one."))];
}

export async function files(path = "/") {
  const own = (await ask("info", path)).entries[0];
  const head = [heading(path, (target) => address("files", target)), make("div", { class: "controls" }, viewsOf(path, "Files", own.kind === "directory"))];
  if (own.kind === "directory") {
    const listed = (await ask("list", path)).entries;
    const shown = listed.slice(0, 2000);
    return [head, table(["name", { number: "size" }, "modified"], shown.map((entry) => [
      { wide: link("files", entry.name + (entry.kind === "directory" ? "/" : ""), below(path, entry.name)) },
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
}
