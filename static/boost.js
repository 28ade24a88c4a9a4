// Links and forms with hx-boost replace the page without a reload. This file keeps what a reload would give: one
// submission per press, a sensible focus, and a visible error if no page arrives.
"use strict";

const BOOST_TIMEOUT = "60s";
let pending = null; // the request that the page waits for

const isBoosted = (ctx) => ctx?.request?.headers["HX-Boosted"] === "true";
const isRead = (ctx) => ctx.request.method === "GET";

function wait(ctx) {
  pending = ctx;
  isLeaving = ctx !== null;
  document.documentElement.toggleAttribute("data-loading", isLeaving);
}

// The browser explains a failed GET best. A failed POST keeps its form, so that nothing typed is lost.
function fail(ctx) {
  if (isRead(ctx)) return location.assign(ctx.request.action);
  const strip = byId("not-sent");
  const next = ctx.request.body.has("token") ? "Send it again: it acts only once." : "Reload the page to see.";
  strip.textContent = `No answer came back, so this may or may not have been done. ${next}`;
  strip.hidden = false;
  strip.focus();
}

document.addEventListener("htmx:config:request", (event) => {
  const { ctx } = event.detail;
  if (!isBoosted(ctx)) return;
  if (pending && !isRead(pending)) return event.preventDefault(); // the answer to an action must be seen
  pending?.request.abort();
  const isFilter = isRead(ctx) && ctx.sourceElement.matches("form");
  if (isFilter) {
    // As in a browser, the fields replace the whole query. Empty ones are left out, so that shared links are short.
    ctx.request.action = new URL(ctx.request.action, location.href).pathname;
    ctx.request.body = new URLSearchParams([...ctx.request.body].filter(([, value]) => value !== ""));
  }
  ctx.swap = isFilter ? "outerSync show:none" : "outerSync";
  ctx.request.anchor ??= ctx.sourceElement.dataset.anchor; // a script cannot see the fragment of a redirect
  ctx.request.timeout = BOOST_TIMEOUT;
  wait(ctx);
});

document.addEventListener("htmx:after:request", (event) => {
  const { ctx } = event.detail;
  if (!isBoosted(ctx) || ctx.hx.redirect) return;
  // Anything but a page of this release, such as a proxy's error, would not fit the loaded styles and scripts.
  const version = /<body data-version="([^"]*)"/.exec(ctx.text)?.[1];
  ctx.focusId = document.activeElement.id;
  if (version === document.body.dataset.version && !(isRead(ctx) && ctx.response.status >= 500)) return;
  if (version && !isRead(ctx)) return void (ctx.isOtherRelease = true); // the action's answer is shown even so
  event.preventDefault();
  fail(ctx);
});

document.addEventListener("htmx:error", (event) => isBoosted(event.detail.ctx) && fail(event.detail.ctx));

document.addEventListener("htmx:finally:request", (event) => event.detail.ctx === pending && wait(null));

document.addEventListener("htmx:after:swap", (event) => {
  const { ctx } = event.detail;
  if (!isBoosted(ctx)) return;
  if (ctx.isOtherRelease) document.body.dataset.version = "outdated"; // the next poll offers a reload
  document.dispatchEvent(new Event("fencewatch:page"));
  if (document.activeElement !== document.body) return; // autofocus
  // A filter keeps its focus. After an action, the focus goes to its answer, which a screen reader then reads.
  const answer = document.querySelector("main :is([role=alert], [role=status], [data-applied]):not([hidden])");
  const next = (isRead(ctx) ? byId(ctx.focusId) : answer) ?? byId("main");
  if (next.tabIndex < 0) next.tabIndex = -1;
  next.focus({ preventScroll: next !== answer || Boolean(ctx.request.anchor) });
  if (isRead(ctx)) setTimeout(() => announce(document.querySelector("h1")?.textContent ?? ""), 100);
});

// A revealed value goes with its document. So a button that reveals loads a new one, even in a boosted form, and the
// value is removed before the browser can keep the page for its back button.
document.addEventListener("submit", (event) => event.submitter?.matches("[data-reveals]") && event.stopPropagation(), true);

window.addEventListener("pagehide", () => {
  const revealed = [...document.querySelectorAll("[data-revealed]")];
  for (const part of revealed) part.remove();
  if (revealed.length) window.addEventListener("pageshow", () => location.reload());
});
