// The status page of a master. It selects the view that the address names, and refreshes it.

import { changes, owners, space } from "./accounts.js";
import { Locked, takeKey } from "./api.js";
import { clients, copies, events, health, servers, tenants } from "./cell.js";
import { filter, make } from "./elements.js";
import { files, volumes } from "./files.js";

const pages = new Map(Object.entries({ servers, copies, clients, volumes, tenants, events, files, space, owners, changes }));
const main = document.getElementById("main");
const state = document.getElementById("state");
let round = 0;
let open = 0;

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
  const fill = pages.get(page) ?? health;
  filter.hidden = page !== "tenants" && !(["servers", "clients", "volumes"].includes(page) && rest.length === 0);
  if (filter.dataset.page !== page) filter.value = "";
  filter.dataset.page = page;
  for (const link of document.querySelectorAll("nav a")) {
    const isHere = link.getAttribute("href") === "#/" + page;
    if (isHere) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
    if (isHere && !isAgain) link.scrollIntoView({ block: "nearest", inline: "nearest" });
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
  main.querySelector("[data-focus]")?.focus({ preventScroll: true });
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
// The other views stay in place while somebody reads them, and their queries cost more.
setInterval(() => {
  const isMoving = !/^#\/(files|events|space|owners|changes)/.test(location.hash) && main.querySelector("input") === null;
  if (!document.hidden && isMoving && open === 0) show(true);
}, 4000);
takeKey();
show();
