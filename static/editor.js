// The payload editor: the server's check and difference follow the text as it is typed. Nothing is stored.
"use strict";

const COMPARE_AFTER = 300; // ms without a key
let compareTimer;
let comparing = null;

const payloadField = () => byId("payload-replace");

// If this fails, nothing unseen is sent: the server shows the difference of a text before it accepts it.
async function compare() {
  const form = byId("editor");
  if (!form) return;
  const body = new URLSearchParams(new FormData(form));
  body.set("step", "compare");
  body.delete("token");
  comparing = new AbortController();
  let page;
  try {
    const response = await fetch(form.action, { method: "POST", body, signal: comparing.signal, redirect: "error" });
    page = new DOMParser().parseFromString(await response.text(), "text/html");
  } catch (error) {
    if (error.name === "AbortError") return;
  }
  if (!form.isConnected) return;
  const [shown, result] = [byId("result"), page?.getElementById("result")];
  const unchecked = Object.assign(document.createElement("p"), {
    id: "verdict",
    className: "fault",
    textContent: page?.getElementById("closed")?.textContent ?? "The check got no answer. Your text is still here.",
  });
  shown.replaceChildren(...(result?.childNodes ?? [byId("result-title"), unchecked]));
  shown.removeAttribute("aria-busy");
  payloadField().setAttribute("aria-invalid", String(Boolean(result && shown.querySelector(".fault"))));
  announce(byId("verdict").textContent);
}

function stopComparing() {
  clearTimeout(compareTimer);
  comparing?.abort();
}

function goToError({ line, column }) {
  const field = payloadField();
  const lines = field.value.split("\n").slice(0, Number(line));
  const start = [...lines.pop()].slice(0, column - 1).join(""); // columns count characters, not UTF-16 units
  const place = [...lines, start].join("\n").length;
  field.setSelectionRange(place, place);
  field.focus();
}

document.addEventListener("input", (event) => {
  if (event.target !== payloadField()) return;
  event.target.form.dataset.edited = "";
  byId("result").setAttribute("aria-busy", "true");
  stopComparing();
  compareTimer = setTimeout(compare, COMPARE_AFTER);
});

document.addEventListener("click", (event) => event.target.dataset?.line && goToError(event.target.dataset));

document.addEventListener("keydown", (event) => {
  if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey) || !event.target.closest("#editor")) return;
  event.preventDefault();
  if (!event.repeat) byId("editor").requestSubmit(byId("send"));
});

// No draft keeps the text, so the browser asks before it is lost. A sent text has arrived if the answer leads away.
window.addEventListener("beforeunload", (event) => byId("editor")?.hasAttribute("data-edited") && event.preventDefault());

document.addEventListener("click", (event) => {
  const isSkip = event.target.matches?.("#editor[data-edited] button[value=skip]");
  if (isSkip && !confirm("Discard your changes to this payload?")) event.preventDefault();
});

document.addEventListener("htmx:after:request", (event) => {
  if (event.detail.ctx.response.status === 200) byId("editor")?.removeAttribute("data-edited");
});

document.addEventListener("fencewatch:page", () => {
  stopComparing();
  for (const link of document.querySelectorAll("#editor .recent-sign-in a")) link.target = "_blank";
  const error = document.querySelector("#result [data-line]");
  if (error && payloadField().autofocus) goToError(error.dataset);
});
