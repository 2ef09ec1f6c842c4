// Names and paths, which may have any bytes.

import { address, choice, make } from "./elements.js";

// Control characters, line breaks, marks that reorder text, and the characters that stand for
// invalid bytes in JSON (U+10DC00 + byte).
const invisible = /([\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}\u{10DC00}-\u{10DCFF}])/u;
function escaped(character) {
  const code = character.codePointAt(0);
  const bytes = code >= 0x10dc00 ? [code & 0xff] : [...new TextEncoder().encode(character)];
  return bytes.map((byte) => ({ 9: "\\t", 10: "\\n", 13: "\\r" })[byte] ?? "\\" + byte.toString(8).padStart(3, "0")).join("");
}

// Escapes are marked, so that they differ from a name that has a backslash.
export function name(text) {
  return make("bdi", {}, text.split(invisible).map((part, index) => (index % 2 ? make("span", { class: "escape" }, escaped(part)) : part)));
}

export const namesOf = (path) => path.split("/").filter((part) => part !== "");
export const pathOf = (names) => "/" + names.join("/");
export const below = (path, entry) => pathOf([...namesOf(path), entry]);

// A breadcrumb. In a deep path, "…" leads to the innermost directory that is left out.
export function heading(path, addressOf) {
  const names = namesOf(path);
  const link = (depth, text) => make("a", { href: addressOf(pathOf(names.slice(0, depth))), "aria-current": depth === names.length && "location" }, text);
  const hidden = names.length > 10 ? names.length - 7 : 0;
  const links = names.flatMap((each, index) => (index >= 2 && index < hidden ? [] : [link(index + 1, hidden > 0 && index === hidden ? "…" : name(each))]));
  return make("h1", { class: "trail" }, link(0, "/"), links.map((each, index) => [index === 0 ? " " : " / ", each]));
}

// The views of one path.
export function viewsOf(path, chosen, isDirectory = true) {
  const views = {
    Files: address("files", path),
    ...(isDirectory && { Space: address("space", "size", 0, path) }),
    Changes: address("changes", "", "", "", path),
  };
  return choice("Views of this path", chosen, Object.keys(views).map((view) => [view, view]), (view) => views[view]);
}
