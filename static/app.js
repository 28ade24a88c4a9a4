// Progressive enhancement for the dashboard. Every page also works without JavaScript.
"use strict";

const byId = (id) => document.getElementById(id);
// For screen readers.
const announce = (text) => {
  const element = byId("announcement");
  if (element) element.textContent = text;
};

// Theme -------------------------------------------------------------------------------------------------------------
const THEMES = { auto: "system", light: "light", dark: "dark" };

function showTheme() {
  const button = byId("theme");
  if (!button) return;
  const text = `Theme: ${THEMES[document.documentElement.dataset.theme ?? "auto"]}`;
  button.title = text;
  button.setAttribute("aria-label", text);
}

function nextTheme() {
  const names = Object.keys(THEMES);
  const root = document.documentElement;
  const next = names[(names.indexOf(root.dataset.theme ?? "auto") + 1) % names.length];
  if (next === "auto") delete root.dataset.theme;
  else root.dataset.theme = next;
  try {
    if (next === "auto") localStorage.removeItem("fencewatch.theme");
    else localStorage.setItem("fencewatch.theme", next);
  } catch {
    // storage is blocked: the choice lasts for this page
  }
  showTheme();
  announce(`Theme: ${THEMES[next]}`);
}

// Live regions ------------------------------------------------------------------------------------------------------
// htmx polls the region every few seconds. This code stops polling while the page is paused, hidden or signed out,
// and backs off while the server is busy or the user is idle.
const LONGEST_REST = 30_000;
const AWAY_AFTER = 5 * 60_000;
const BUSY_FROM = 500; // after a response this slow (ms), back off for 20 times its latency
const SILENT_AFTER = 15_000;
const PAUSED = "fencewatch.paused";
let paused = false;
let signedOut = false;
let lastAnswer = performance.now();
let lastTouch = lastAnswer;
let askedAt = lastAnswer;
let busyRest = 0;
let restAfterAnswer = 0;
let isAsking = false;
let isLeaving = false; // a boosted link or form waits for the next page; see boost.js
let isWanted = false; // the user asked for the next update, so it skips the backoff

const isAway = () => performance.now() - lastTouch > AWAY_AFTER;
const rest = () => (isAway() ? LONGEST_REST : busyRest);
const isSilent = () => performance.now() - lastAnswer > SILENT_AFTER + (isAway() ? LONGEST_REST : restAfterAnswer);

const region = () => document.querySelector("[data-region]");

function showLive() {
  const button = byId("live");
  if (!button) return;
  const silent = !paused && isSilent();
  const live = rest() ? `Every ${length(rest() / 1000)}` : "Live";
  const word = paused ? "Paused" : silent ? `No answer for ${length((performance.now() - lastAnswer) / 1000)}` : live;
  button.dataset.live = paused ? "paused" : silent ? "silent" : "on";
  button.setAttribute("aria-pressed", String(paused));
  button.title = paused ? "Resume live updates" : "Pause live updates";
  const label = button.querySelector("[data-live-word]");
  if (label.textContent !== word) label.textContent = word;
  byId("paused").hidden = !paused;
}

// A pause applies to all pages in this browser.
function pause(next) {
  paused = next;
  try {
    if (paused) localStorage.setItem(PAUSED, "yes");
    else localStorage.removeItem(PAUSED);
  } catch {
    // storage is blocked: the pause lasts for this page
  }
  if (!paused) update();
  showLive();
  announce(paused ? "Live updates paused" : "Live updates resumed");
}

function readPause() {
  try {
    paused = localStorage.getItem(PAUSED) === "yes";
  } catch {
    // storage is blocked
  }
}

window.addEventListener("storage", (event) => {
  if (event.key !== PAUSED && event.key !== null) return;
  readPause();
  if (!paused) update();
  showLive();
});

function update() {
  const element = region();
  isWanted = true;
  if (element) htmx.trigger(element, "every");
}

function touch() {
  const wasAway = isAway();
  lastTouch = performance.now();
  if (wasAway) restAfterAnswer = LONGEST_REST;
  if (wasAway && !paused) update();
}

for (const kind of ["pointermove", "pointerdown", "keydown", "wheel", "focusin"]) {
  document.addEventListener(kind, touch, { passive: true });
}

// Back off if the response was slow, had status 429 or 5xx, or never arrived.
function pace(status) {
  isAsking = false;
  const took = performance.now() - askedAt;
  const isRefused = !status || status === 429 || status >= 500;
  const wanted = Math.max(took < BUSY_FROM ? 0 : 20 * took, isRefused ? busyRest + 5_000 : 0);
  busyRest = Math.min(Math.round(wanted / 5_000) * 5_000, LONGEST_REST);
  if (!isRefused) restAfterAnswer = busyRest;
}

// The region keeps its old content, so the page must say so.
function showFault(fault) {
  const strip = byId("no-answer");
  if (!strip) return;
  const text = fault ? `${fault}. This page shows old data, and tries again.` : "";
  if (strip.textContent !== text) strip.textContent = text;
  strip.hidden = !fault;
}

document.addEventListener("htmx:config:request", (event) => {
  const { ctx } = event.detail;
  if (!ctx.sourceElement.matches("[data-region]")) return;
  const rests = !isWanted && performance.now() - askedAt < rest() - 1_000; // timers are not exact
  if (paused || signedOut || document.hidden || rests || isAsking || isLeaving) {
    event.preventDefault();
    return;
  }
  isWanted = false;
  isAsking = true;
  askedAt = performance.now();
  if (ctx.sourceElement.dataset.stamp) ctx.request.headers["If-None-Match"] = ctx.sourceElement.dataset.stamp;
});

document.addEventListener("htmx:after:request", (event) => {
  const { ctx } = event.detail;
  if (ctx.response.status === 401) signedOut = true;
  if (ctx.sourceElement !== region()) return;
  showToDecide(ctx.response.headers.get("Fencewatch-To-Decide"));
  const version = ctx.response.headers.get("Fencewatch-Version");
  if (version && version !== document.body.dataset.version) byId("updated").hidden = false;
  showFault(ctx.response.headers.get("Fencewatch-Fault"));
  if (ctx.response.status < 400) {
    lastAnswer = performance.now();
    if (ctx.response.status === 200) shownAt = lastAnswer;
    checkedAt = lastAnswer;
    showAsOf(ctx.response.headers);
    showSource(ctx.response.headers.get("Fencewatch-Source"));
  }
  pace(ctx.response.status);
  showLive();
});

document.addEventListener("htmx:error", (event) => event.detail.ctx?.sourceElement === region() && pace());
document.addEventListener("htmx:finally:request", () => (isAsking = false)); // also after an aborted request

// After a 304 the content stays, and counts as current at the time of that response.
let checkedAt = performance.now();

function showAsOf(headers) {
  const [at, place] = [headers.get("Fencewatch-As-Of"), document.querySelector("[data-as-of]")];
  if (!at || !place || !headers.has("Fencewatch-Time")) return;
  const time = document.createElement("time");
  const title = headers.get("Fencewatch-Time"); // 2026-12-01 03:11:07.123 CET (02:11:07 UTC)
  const [, clock, zone] = title.split(" ");
  Object.assign(time, { dateTime: at, title, textContent: `${clock.slice(0, 8)} ${zone}` });
  place.querySelector("time").replaceWith(time);
  place.querySelector("[data-age]").dataset.age = headers.get("Fencewatch-Age");
  showAge();
}

// Show whether the response was read from a replica, and its lag.
function showSource(text) {
  const line = byId("source");
  if (line && line.textContent !== text) line.textContent = text;
}

// The age keeps counting while polling is paused or failing.
function showAge() {
  const age = document.querySelector("[data-age]");
  if (age) age.textContent = length(Number(age.dataset.age) + (performance.now() - checkedAt) / 1000);
}

// Update the navigation's count of approval requests for this user.
function showToDecide(count) {
  const badge = byId("to-decide");
  if (!badge || count === null) return;
  badge.hidden = count === "0";
  badge.querySelector("b").textContent = count;
}

document.addEventListener("htmx:after:swap", (event) => {
  if (event.detail.ctx.target === document.body) return;
  tick();
  showAge();
});

document.addEventListener("visibilitychange", () => {
  if (document.hidden) return;
  lastAnswer = lastTouch = performance.now();
  if (!paused) update();
});

// Durations keep counting between polls, from the database's value. They stop while polling is paused or failing.
let shownAt = performance.now();

function length(seconds) {
  const whole = Math.max(0, Math.floor(seconds));
  if (whole < 120) return `${whole} s`;
  if (whole < 3600) return `${Math.floor(whole / 60)} min`;
  if (whole < 86400) {
    const minutes = Math.floor((whole % 3600) / 60);
    return minutes ? `${Math.floor(whole / 3600)} h ${minutes} min` : `${Math.floor(whole / 3600)} h`;
  }
  const days = Math.floor(whole / 86400);
  const hours = Math.floor((whole % 86400) / 3600);
  return days < 14 && hours ? `${days} d ${hours} h` : `${days.toLocaleString("en-GB")} d`;
}

function tick() {
  if (paused || document.hidden || isSilent()) return;
  const passed = (performance.now() - shownAt) / 1000;
  for (const element of document.querySelectorAll("[data-region] time[data-up], [data-region] time[data-down]")) {
    const { up, down, word } = element.dataset;
    const seconds = up === undefined ? Number(down) - passed : Number(up) + passed;
    const text = `${length(seconds)} ${word}`.trimEnd();
    if (element.textContent !== text) element.textContent = text;
  }
}

// Time zones --------------------------------------------------------------------------------------------------------
// The server writes all times, in the zone that the user chose. The browser's own zone is only offered.
const OWN_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;
const isOwnZone = () => !OWN_ZONE || OWN_ZONE === document.body.dataset.zone;

function offerOwnZone() {
  for (const button of document.querySelectorAll("[data-own-zone]")) {
    Object.assign(button, { hidden: isOwnZone(), value: OWN_ZONE, textContent: `Use ${OWN_ZONE}` });
  }
}

document.addEventListener("submit", (event) => {
  if (event.target.id === "own-zone") event.target.elements.next.value = location.pathname + location.search;
});

// Add the browser's time to the tooltip of a time in another zone.
function nameZone(element) {
  if (element.dataset.zoned !== undefined || !element.title || isOwnZone()) return;
  element.dataset.zoned = "";
  const local = new Date(element.dateTime).toLocaleString("en-GB", {
    dateStyle: "medium",
    timeStyle: "long",
  });
  element.title += `\nLocal time: ${local}`;
}

document.addEventListener("mouseover", (event) => {
  const element = event.target.closest?.("time[datetime]");
  if (element) nameZone(element);
});

// Actions -----------------------------------------------------------------------------------------------------------
// An open form is not updated, because it acts on the state that the user saw. The region around it is.
function freeze() {
  for (const part of document.querySelectorAll("#act, .request, .cause-form")) {
    part.toggleAttribute("hx-morph-skip", part.querySelector("details.verb[open]") !== null);
  }
}

function showStale() {
  const act = byId("act");
  const stale = act?.querySelector(".act-stale");
  if (stale) stale.hidden = act.dataset.standing === region()?.dataset.standing;
}

// A row's payload can change. It must not stay beside forms that a poll has made for the next one.
function removeStalePayload() {
  const payload = document.querySelector("#shown-payload[data-version]");
  if (!payload || payload.dataset.version === byId("act")?.dataset.version) return;
  payload.previousElementSibling.textContent = "Payload";
  payload.textContent = "The item has changed since. Reveal it again before you decide.";
}

document.addEventListener("htmx:after:swap", removeStalePayload);
document.addEventListener("toggle", freeze, true);
document.addEventListener("htmx:after:swap", showStale);

// Drafts: typed text and selected items are kept until their form has been applied. Selected items are kept by their value,
// not by their position in the list.
const DRAFT = "fencewatch.draft.";
const SENT = "fencewatch.sent";
const mine = () => `${DRAFT}${document.body.dataset.person} `;
const draftOf = (form) => `${mine()}${new URL(form.action).pathname} ${form.dataset.draft}`;

function keepDraft(form) {
  const values = {};
  for (const field of form.elements) {
    if (!field.name || field.type === "hidden" || field.type === "submit") continue;
    if (field.type === "radio") {
      if (field.checked) values[field.name] = field.value;
    } else if (field.type === "checkbox") {
      if (field.checked) (values[field.name] ??= []).push(field.value);
    } else if (field.value) values[field.name] = field.value;
  }
  try {
    sessionStorage.setItem(draftOf(form), JSON.stringify(values));
  } catch {
    // storage is blocked: the text lasts as long as the page
  }
}

function restoreDraft(form) {
  let typed;
  try {
    typed = JSON.parse(sessionStorage.getItem(draftOf(form)) ?? "null");
  } catch {
    typed = null;
  }
  for (const field of typed ? form.elements : []) {
    if (!(field.name in typed) || field.type === "hidden") continue;
    if (field.type === "radio") field.checked = field.value === typed[field.name];
    else if (field.type === "checkbox") field.checked = typed[field.name].includes(field.value);
    else if (field.tagName === "SELECT" || !field.value) field.value = typed[field.name];
  }
  noteSelected(form);
  showTicked(form);
}

// Remove the drafts of another user who used this tab before.
function removeOtherDrafts() {
  if (!document.body.dataset.person) return;
  try {
    for (const key of Object.keys(sessionStorage)) {
      if (key.startsWith(DRAFT) && !key.startsWith(mine())) sessionStorage.removeItem(key);
    }
  } catch {
    // storage is blocked
  }
}

// Remove the draft of the last form if this page reports that it was applied.
function removeSentDraft() {
  try {
    if (document.querySelector("[data-applied]")) sessionStorage.removeItem(sessionStorage.getItem(SENT));
    sessionStorage.removeItem(SENT);
  } catch {
    // storage is blocked
  }
}

document.addEventListener("submit", (event) => {
  if (event.target.dataset.draft === undefined) return;
  try {
    sessionStorage.setItem(SENT, draftOf(event.target));
  } catch {
    // storage is blocked
  }
});

document.addEventListener("input", (event) => {
  const form = event.target.form;
  if (event.target.name === "item") {
    noteSelected(form);
    showTicked(form);
  }
  if (form?.dataset.draft === undefined) return;
  keepDraft(form);
  showTicked(form);
});

// Selected items -------------------------------------------------------------------------------------------------------------
function showTicked(form) {
  const label = form.querySelector("[data-ticked]");
  // form.elements also has the checkboxes of a list that stands outside the form
  const ticked = [...form.elements].filter((field) => field.name === "item" && field.checked).length;
  const gone = form.querySelectorAll("[data-gone]").length;
  if (!label) return;
  label.dataset.none ??= label.textContent;
  label.textContent = ticked + gone ? `${ticked + gone} selected` : label.dataset.none;
  if (gone) label.textContent += `, ${gone} no longer in this list`;
}

// A poll may remove the row of a selected item. Keep it selected, above all because an empty selection would mean
// the whole list.
const digestOf = (field) => field.value.split(":")[0];
let selected = new Set();

function noteSelected(form) {
  selected = new Set(
    [...form.elements]
      .filter((field) => field.name === "item" && (field.checked || field.dataset.gone !== undefined))
      .map(digestOf),
  );
}

document.addEventListener("htmx:after:swap", (event) => {
  const form = byId("many");
  if (!form || event.detail.ctx.target === document.body) return;
  for (const field of form.querySelectorAll("[data-gone]")) field.remove();
  const boxes = new Map([...form.elements].filter((field) => field.name === "item").map((box) => [digestOf(box), box]));
  for (const digest of selected) {
    if (boxes.has(digest)) {
      boxes.get(digest).checked = true;
      continue;
    }
    const field = document.createElement("input");
    Object.assign(field, { type: "hidden", name: "item", value: digest });
    field.dataset.gone = "";
    form.append(field);
  }
  showTicked(form);
});

// After a search without result, put its text back into the box. The server must not do this, because the text may be a
// real id.
const SEARCHED = "fencewatch.searched";

function restoreSearch() {
  const box = byId("find");
  try {
    const text = sessionStorage.getItem(SEARCHED);
    sessionStorage.removeItem(SEARCHED);
    if (!text || !document.querySelector("[data-unfound]")) return;
    box.value = text;
    box.select();
  } catch {
    // storage is blocked
  }
}

// A search of an attached table goes on after its pause, unless the user begins another.
function searchFurther() {
  const form = document.querySelector("form[data-sends-after]");
  if (!form) return;
  const timer = setTimeout(() => form.requestSubmit(), 1000 * form.dataset.sendsAfter);
  for (const name of ["input", "submit"]) document.addEventListener(name, () => clearTimeout(timer), { once: true });
}

document.addEventListener("submit", (event) => {
  if (!event.target.matches(".find:not([data-searches-table])")) return; // the answer to that one carries the text
  try {
    sessionStorage.setItem(SEARCHED, byId("find").value);
  } catch {
    // storage is blocked
  }
});

// Copying -----------------------------------------------------------------------------------------------------------
async function copy(button) {
  try {
    await navigator.clipboard.writeText(button.dataset.copy);
    showCopied(button);
  } catch {
    copyByHand(button);
  }
}

function showCopied(button) {
  const word = button.textContent;
  button.textContent = "Copied";
  button.classList.add("copied");
  announce("Copied");
  setTimeout(() => {
    button.textContent = word;
    button.classList.remove("copied");
  }, 1600);
}

// Browsers allow the clipboard only under https. Otherwise, select the text so that the user can press Ctrl+C.
function copyByHand(button) {
  const dialog = byId("by-hand");
  const text = dialog.querySelector("textarea");
  text.value = button.dataset.copy;
  text.oncopy = () => setTimeout(() => dialog.close());
  dialog.onclose = () => (text.value = "");
  dialog.showModal();
  text.select();
}

// Clicks and changes ------------------------------------------------------------------------------------------------
document.addEventListener("click", (event) => {
  const button = event.target.closest?.("button");
  if (button?.id === "theme") nextTheme();
  if (button?.id === "live") pause(!paused);
  if (button?.dataset.copy) copy(button);
  if (button?.dataset.resumes !== undefined) pause(false);
  if (button?.dataset.opens) byId(button.dataset.opens)?.showModal();
  const open = document.querySelector(".me[open]");
  if (open && !open.contains(event.target)) open.open = false;
});

document.addEventListener("change", (event) => {
  if (event.target.matches?.("form[data-at-once] select")) event.target.form.requestSubmit();
});

// On a phone, filters that the user has unfolded stay so while each choice replaces the page.
let unfoldedAt = null;

document.addEventListener("click", (event) => {
  const fold = event.target.closest?.(".fold");
  if (fold) unfoldedAt = fold.open ? null : location.pathname; // it has not toggled yet
});

// Leave empty fields out of the URL, so that shared links are short.
document.addEventListener("submit", (event) => {
  if (event.defaultPrevented || !event.target.matches?.("form[data-at-once]")) return;
  for (const field of event.target.elements) if (field.name && field.value === "") field.disabled = true;
});

window.addEventListener("pageshow", () => {
  for (const field of document.querySelectorAll("form[data-at-once] :disabled")) field.disabled = false;
});

// Keyboard ----------------------------------------------------------------------------------------------------------
let going = -Infinity; // when `g` was pressed

function step(by) {
  const rows = [...document.querySelectorAll("[data-row]")];
  if (!rows.length) return;
  const now = rows.findIndex((row) => (row.closest("li, tr") ?? row).contains(document.activeElement));
  rows[Math.min(Math.max(now + by, 0), rows.length - 1)].focus();
}

document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  const open = document.querySelector(".me[open]");
  if (event.key === "Escape" && open) {
    open.open = false;
    open.querySelector("summary").focus();
  }
  if (event.target.matches("input:not([type=checkbox]), select, textarea")) {
    if (event.key === "Escape") event.target.blur();
    return;
  }
  if (document.querySelector("dialog[open]")) return;
  if (performance.now() - going < 1200) {
    going = -Infinity;
    document.querySelector(`[data-go="${CSS.escape(event.key)}"]`)?.click();
    return;
  }
  const keys = {
    "/": () => byId("find")?.focus(),
    j: () => step(1),
    k: () => step(-1),
    g: () => (going = performance.now()),
    x: () => document.activeElement.closest("li, tr")?.querySelector("input[name=item], input[name=entry]")?.click(),
    p: () => byId("live") && pause(!paused),
    a: () => byId("act")?.focus(),
    "?": () => byId("help")?.showModal(),
  };
  if (!keys[event.key]) return;
  event.preventDefault();
  keys[event.key]();
});

// A new page ---------------------------------------------------------------------------------------------------------
// This event comes after loading, and whenever a boosted link or form has replaced the page.
document.addEventListener("fencewatch:page", () => {
  lastAnswer = shownAt = checkedAt = performance.now();
  selected = new Set();

  if (unfoldedAt !== location.pathname) unfoldedAt = null;
  if (unfoldedAt) document.querySelector(".fold")?.setAttribute("open", "");

  // Give the response to a POST the URL of the form's page, so that reloading does not resubmit the form.
  if (document.body.dataset.ownAddress) history.replaceState(history.state, "", document.body.dataset.ownAddress);
  removeOtherDrafts();
  removeSentDraft();
  restoreSearch();
  searchFurther();
  readPause();
  for (const form of document.querySelectorAll("form[data-draft]")) restoreDraft(form);
  byId(location.hash.slice(1))?.closest("details.verb")?.setAttribute("open", ""); // not every browser does
  freeze();
  showAge();
  showTheme();
  showLive();
  offerOwnZone();
});

document.addEventListener("DOMContentLoaded", () => document.dispatchEvent(new Event("fencewatch:page")));
setInterval(() => {
  tick();
  showAge();
  showLive();
}, 1000);
