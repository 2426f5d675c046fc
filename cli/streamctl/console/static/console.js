// Refreshes pages, draws charts, and runs the streams of search, live view and SQL.
// The server renders all HTML, and nothing here parses a record.

const REFRESH_MS = 2000;
const MAX_ROWS = 500;
const MAX_HELD_UPDATES = 20;

const $ = (selector) => document.querySelector(selector);
const live = $("#live");

// --- Single sign-on: the proxy answers in the console's place once its own session has ended ---

const proxiedSession = document.body.dataset.session;
const redirect = proxiedSession ? "manual" : "follow";
const LOGGED_OUT = "Your login has ended. Reload the page to log in again.";

function isLoggedOut({ type, status, headers }) {
  const isRefused = [401, 403].includes(status) && !headers.has("console-response");
  return proxiedSession && (type === "opaqueredirect" || isRefused);
}

// --- Refreshing ---

let refreshedAt = Date.now();

const refreshing = setInterval(() => {
  // Replacing text would clear a selection that the user is about to copy.
  const isSelecting = !getSelection().isCollapsed && live.contains(getSelection().anchorNode);
  if (!document.hidden && !isSelecting) htmx.trigger(live, "refresh");
}, REFRESH_MS);

document.addEventListener("htmx:config:request", ({ detail: { ctx } }) => {
  ctx.request.redirect = redirect;
  if (ctx.sourceElement !== live) return;
  if (proxiedSession) ctx.request.headers["Console-Session"] = proxiedSession;
  ctx.request.headers["Console-Refresh"] = live.dataset.view;
  if (live.hasAttribute("hx-select")) ctx.request.action = location.pathname + location.search;
});

document.addEventListener("htmx:before:response", (event) => {
  const { sourceElement, response } = event.detail.ctx;
  if (isLoggedOut(response.raw)) {
    event.preventDefault();
    if (sourceElement !== live) showFailure(event.detail.ctx.target, LOGGED_OUT);
    else if (!$("dialog[open]")) location.reload();
    return;
  }
  if (response.headers.has("console-logout")) {
    event.preventDefault();
    logOut(response.headers.get("console-logout"));
    return;
  }
  const isPage = response.headers.get("content-type")?.startsWith("text/html");
  if (response.status >= 400 && !response.headers.has("hx-refresh") && (!isPage || response.status === 502)) {
    event.preventDefault(); // This came from the guard or a proxy, and is not a part of the page.
    if (sourceElement !== live) reasonOf(response.raw).then((reason) => showFailure(event.detail.ctx.target, reason));
    else if (response.headers.has("console-response")) reasonOf(response.raw).then(showStale);
    else showDisconnected();
    return;
  }
  // A reload would discard the form, or overtake its outcome if it has just deleted what the page shows.
  if (sourceElement === live && response.headers.has("hx-refresh") && $("dialog[open]")) event.preventDefault();
  refreshedAt = Date.now();
  $("#disconnected").hidden = true;
});

document.addEventListener("htmx:error", showDisconnected);

function showDisconnected() {
  const age = Math.round((Date.now() - refreshedAt) / 1000);
  $("#disconnected").textContent = `The console does not respond. The data below is ${age} s old.`;
  $("#disconnected").hidden = false;
}

function showStale(reason) {
  $("#live .outage")?.remove(); // Its age is no longer updated.
  $("#disconnected").textContent = `The data below is out of date. ${reason}`;
  $("#disconnected").hidden = false;
}

// An unattended page must not keep the proxy's session alive.
function logOut(url) {
  clearInterval(refreshing);
  showStale("The session has ended. Reload the page.");
  if (url) location.assign(url);
}

async function reasonOf(response) {
  const isPage = response.headers.get("content-type")?.startsWith("text/html");
  return isPage ? `The request failed with status ${response.status}.` : (await response.text()).slice(0, 200);
}

function showFailure(target, text) {
  target.replaceChildren(Object.assign(document.createElement("p"), { className: "notice bad", textContent: text }));
}

document.addEventListener("input", ({ target }) => {
  abandonPreviews(target.closest("dialog"));
  target.closest("dialog")?.querySelector(".answer")?.replaceChildren(); // An earlier preview no longer applies.
  if (target.closest("#check")) {
    htmx.trigger(target.form, "htmx:abort");
    $("#decision").replaceChildren();
  }
  if (!target.matches("[data-filter]")) return;
  setParameter("page", "");
  setParameter("q", target.value);
  htmx.trigger(live, "refresh");
});

function setParameter(name, value) {
  const url = new URL(location);
  if (value) url.searchParams.set(name, value);
  else url.searchParams.delete(name);
  history.replaceState(null, "", url);
}

// A search's URL has only the fields that are in use, so that it is fit for sharing.
$("#filters")?.addEventListener("formdata", ({ formData }) => {
  for (const [name, value] of [...formData]) if (value === (name.endsWith("_format") ? "auto" : "")) formData.delete(name);
  if (!["key", "value", "header"].some((name) => formData.has(name))) formData.delete("mode");
});

// --- One press sends once ---

const changesUnderWay = new Set();
const scopeOf = (element) => element.closest("dialog") ?? element;

document.addEventListener("htmx:before:request", ({ detail: { ctx } }) => {
  if (ctx.request.method !== "POST") return;
  ctx.scope = scopeOf(ctx.sourceElement);
  changesUnderWay.add(ctx);
});

document.addEventListener("htmx:finally:request", ({ detail: { ctx } }) => {
  if (!ctx.hx?.redirect) changesUnderWay.delete(ctx); // Otherwise the form stays until the next page arrives.
});

addEventListener("pageshow", () => changesUnderWay.clear());

// Disabling a button is not enough, since Ctrl-Enter submits without one, and htmx would queue the request.
document.addEventListener("submit", (event) => {
  const isUnderWay = [...changesUnderWay].some(({ scope }) => scope === scopeOf(event.target));
  if (!isUnderWay && !event.target.querySelector(".submit:disabled")) return;
  event.preventDefault();
  event.stopPropagation();
}, true);

// A preview that is still on its way would appear under fields that have changed since.
function abandonPreviews(dialog) {
  const isPreview = ({ action }) => /\/(plan|check)$/.test(new URL(action, location).pathname);
  for (const { scope, request } of changesUnderWay) if (scope === dialog && isPreview(request)) request.abort();
}

// A dialog can be confirmed only once it shows its preview.
function awaitPreviews(form) {
  const isWaiting = (part) => part.textContent === part.dataset.waiting;
  form.querySelector(".submit").disabled = [...form.querySelectorAll("[data-waiting]")].some(isWaiting);
}

document.addEventListener("htmx:finally:request", ({ detail: { ctx } }) => {
  if (ctx.sourceElement.matches("[data-waiting]")) awaitPreviews(ctx.sourceElement.closest("form"));
});

// --- A result stands only under the form that gave it ---

const queryForm = $("#filters, form.editor");
const textOf = (form) => new URLSearchParams(new FormData(form)).toString();
let answeredQuery = queryForm && textOf(queryForm);

function markOutdated() {
  $("#content").toggleAttribute("data-outdated", textOf(queryForm) !== answeredQuery);
}

queryForm?.addEventListener("input", () => {
  markOutdated();
  document.querySelectorAll("[hx-target='#export']").forEach((button) => htmx.trigger(button, "htmx:abort"));
  $("#export")?.replaceChildren();
});

// --- Charts ---

const plots = new Map();
const color = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const exact = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const isoTime = (seconds) => new Date(seconds * 1000).toISOString();
const resizer = new ResizeObserver((entries) => entries.forEach(({ target }) => plots.get(target)?.plot.setSize(sizeOf(target))));
const sizeOf = (element) => ({ width: element.clientWidth, height: element.clientHeight - (element.closest("#histogram") ? 0 : 24) });

function bytesText(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  return `${exact.format(bytes / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

function timeLabels(_plot, ticks, _axis, _space, step) {
  const [from, to] = step >= 86400 ? [0, 10] : [11, step >= 60 ? 16 : 19];
  return ticks.map((tick) => (tick % 86400 === 0 ? isoTime(tick).slice(0, 10) : isoTime(tick).slice(from, to)));
}

function seriesOptions(chart, label, index) {
  const stroke = color(`--series-${index + 1}`);
  const format = chart.unit === "bytes" ? bytesText : exact.format;
  const value = (_plot, number) => (number == null ? "" : format(number) + (chart.bars ? " records" : ""));
  const series = { label, stroke, value, width: 1.5, points: { show: ({ data: [times] }) => !chart.bars && times.length === 1 } };
  if (chart.bars) return { ...series, fill: `${stroke}b0`, width: 0, paths: uPlot.paths.bars({ align: 1, gap: 2, size: [1, Infinity] }) };
  return chart.labels.length === 1 ? { ...series, fill: `${stroke}1c` } : series;
}

function plotOptions(element, chart) {
  const axis = { stroke: color("--muted"), font: `11px ${color("--sans")}`, ticks: { show: false }, gap: 4 };
  const isBytes = chart.unit === "bytes";
  const incrs = isBytes ? Array.from({ length: 50 }, (_, power) => 2 ** power) : undefined;
  return {
    ...sizeOf(element),
    padding: [8, 26, 0, 0],
    tzDate: (seconds) => uPlot.tzDate(new Date(seconds * 1000), "Etc/UTC"),
    cursor: { y: false, sync: { key: "time" }, drag: { x: chart.bars, setScale: false }, points: { show: !chart.bars ? undefined : () => document.createElement("div") } },
    legend: { markers: { width: 0, fill: (_plot, index) => color(`--series-${index}`) } },
    scales: {
      // uPlot would stretch a single sample to years, so the range comes from the samples themselves.
      x: { range: ({ data: [times] }, first, last) => (chart.bars ? [first, last] : [Math.min(times[0], times.at(-1) - 60), times.at(-1)]) },
      y: { range: (_plot, _least, most) => [0, Math.max(most * 1.1, 4)] },
    },
    axes: [
      { ...axis, size: 22, space: 80, grid: { show: false }, values: timeLabels },
      { ...axis, size: isBytes ? 60 : 40, space: 28, incrs, grid: { stroke: color("--line"), width: 1 }, values: (_plot, ticks) => ticks.map((tick) => (isBytes ? bytesText(tick) : compact.format(tick))) },
    ],
    series: [
      { value: (_plot, seconds) => (seconds == null ? "" : isoTime(seconds).slice(chart.bars ? 0 : 11, 19).replace("T", " ")) },
      ...chart.labels.map((label, index) => seriesOptions(chart, label, index)),
    ],
    hooks: { setSelect: chart.bars ? [chooseRange] : [] },
  };
}

function chooseRange(plot) {
  const { left, width } = plot.select;
  if (width < 4) return;
  const form = $("#filters");
  form.elements.offsets.value = [left, left + width].map((x) => `@${isoTime(plot.posToVal(x, "x"))}`).join(":");
  form.requestSubmit();
}

function removePlot(element) {
  plots.get(element)?.plot.destroy();
  plots.delete(element);
  resizer.unobserve(element);
}

function drawCharts() {
  for (const element of plots.keys()) if (!element.isConnected) removePlot(element);
  for (const figure of document.querySelectorAll("[data-chart]")) {
    const element = figure.querySelector(".plot");
    const chart = JSON.parse(figure.dataset.chart);
    const shape = JSON.stringify([chart.unit, chart.labels]);
    if (plots.get(element)?.shape === shape) {
      plots.get(element).plot.setData(chart.data);
      continue;
    }
    removePlot(element);
    if (!chart.labels.length || !chart.data[0].length) continue;
    plots.set(element, { shape, plot: new uPlot(plotOptions(element, chart), chart.data, element) });
    resizer.observe(element);
  }
}

document.addEventListener("htmx:after:swap", drawCharts);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
  [...plots.keys()].forEach(removePlot);
  drawCharts();
});

// A tall dialog would hide its answer below the window's edge, and a long page its refusal above it.
new MutationObserver((changes) => {
  changes.find(({ target }) => target.matches(":is(.answer, #failure):not(:empty)"))?.target.scrollIntoView({ block: "nearest" });
}).observe(document.body, { childList: true, subtree: true });

// --- Streams: lines of JSON, each with HTML for one element ---

let running = null;
let lastStream = Promise.resolve();
let heldUpdates = [];

async function apply({ target, html, swap }) {
  if (swap === "afterbegin" && $("#detail > *")) {
    heldUpdates = [...heldUpdates, { target, html, swap }].slice(-MAX_HELD_UPDATES);
    return;
  }
  const element = document.getElementById(target);
  if (html) await htmx.swap({ text: html, target: element, sourceElement: element, swap });
  else element.replaceChildren();
  document.querySelectorAll(`#rows > :nth-child(n + ${MAX_ROWS + 1})`).forEach((row) => row.remove());
}

async function readUpdates(response) {
  if (isLoggedOut(response)) return showFailure($("#progress"), LOGGED_OUT);
  if (response.status === 401) return location.reload();
  if (!response.ok) return showFailure($("#progress"), await reasonOf(response));
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop();
    for (const line of lines) await apply(JSON.parse(line));
  }
}

// A new stream replaces the one that runs. It starts once that can no longer change the page.
function stream(form) {
  const body = form.method === "post" ? new URLSearchParams(new FormData(form)) : undefined;
  running?.abort();
  const controller = (running = new AbortController());
  lastStream = lastStream.then(() => follow(form, body, controller));
}

async function follow(form, body, controller) {
  const stop = form.querySelector("[data-stop]");
  $("#result")?.replaceChildren();
  let isStopped = !body; // A live view has no end of its own.
  delete $("#progress").dataset.stopped;
  stop.hidden = false;
  try {
    await readUpdates(await fetch(form.action, { method: form.method, body, redirect, headers: { "HX-Request": "true" }, signal: controller.signal }));
  } catch (error) {
    if (error.name !== "AbortError") showDisconnected();
    isStopped = true;
  }
  if (isStopped) $("#progress").dataset.stopped = "";
  stop.hidden = true;
  if (running === controller) running = null;
}

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (!form.matches("[data-stream]")) return;
  event.preventDefault();
  if (running && textOf(form) === answeredQuery) return;
  answeredQuery = textOf(form);
  markOutdated();
  const query = form.elements.q.value;
  setParameter("q", query.length < 4000 ? query : "");
  const readsNulls = form.elements.on_error.checked;
  setParameter("on_error", readsNulls ? "null" : "");
  const columns = form.elements.columns.value.trim();
  setParameter("columns", columns.length < 4000 ? columns : "");
  const quoted = (text) => `'${text.replaceAll("'", `'"'"'`)}'`;
  const options = (columns && ` --columns ${quoted(columns)}`) + (readsNulls ? " --on-error null" : "");
  $("#content > .command code").textContent = `streamctl sql ${quoted(query)}${options}`;
  stream(form);
});

// --- Mouse and keyboard ---

// Opening a topic on the SQL page again repeats a lookup of its columns that has failed.
document.addEventListener("toggle", ({ target }) => target.open && target.querySelector(".notice") && htmx.trigger(target, "retry"), true);

function closeDetail() {
  if (!$("#detail > *")) return;
  $("#detail").replaceChildren();
  $("#rows [aria-current] a")?.focus();
  $("#rows [aria-current]")?.removeAttribute("aria-current");
  heldUpdates.splice(0).forEach(apply);
}

async function copy(button) {
  await navigator.clipboard.writeText(button.previousElementSibling.textContent);
  button.textContent = "Copied";
  setTimeout(() => (button.textContent = "Copy"), 1500);
}

function openDialog(dialog) {
  dialog.showModal();
  dialog.querySelector(".answer")?.replaceChildren();
  for (const part of dialog.querySelectorAll("[data-waiting]")) {
    part.textContent = part.dataset.waiting;
    awaitPreviews(part.closest("form"));
    htmx.trigger(part, "opened");
  }
}

function selectRow(row, target) {
  $("#rows [aria-current]")?.removeAttribute("aria-current");
  row.setAttribute("aria-current", "true");
  if (!target.closest("a") && getSelection().isCollapsed) row.querySelector("a").click();
}

document.addEventListener("click", ({ target }) => {
  const button = target.closest("button");
  if (button?.dataset.open) openDialog(document.getElementById(button.dataset.open));
  else if (button?.matches("[data-close]") || target.id === "go-to") target.closest("dialog").close();
  else if (button?.matches("[data-close-detail]")) closeDetail();
  else if (button?.matches("[data-more]")) button.ariaExpanded = button.ariaExpanded === "false";
  else if (button?.matches("[data-copy]")) copy(button);
  else if (button?.matches("[data-stop]")) running?.abort();
  else if (target.closest("#rows tr")) selectRow(target.closest("#rows tr"), target);
});

function moveFocus(event, items) {
  event.preventDefault();
  items[items.indexOf(document.activeElement) + (event.key === "ArrowDown" ? 1 : -1)]?.focus();
}

// The list may still be that of an earlier text.
async function openFirstMatch(input) {
  const response = await fetch(`${input.getAttribute("hx-get")}?${new URLSearchParams({ q: input.value })}`, { redirect, headers: { "HX-Request": "true" } });
  const first = response.ok && new DOMParser().parseFromString(await response.text(), "text/html").querySelector("a");
  if (first) location.assign(first.getAttribute("href"));
}

document.addEventListener("keydown", (event) => {
  const { key, target } = event;
  const isCommand = event.ctrlKey || event.metaKey;
  const isArrow = key === "ArrowDown" || key === "ArrowUp";
  if (isCommand && key === "k") {
    event.preventDefault();
    $("#go-to").showModal();
  } else if (isCommand && key === "Enter") target.form?.requestSubmit();
  else if (key === "Enter" && target.matches("#go-to input")) openFirstMatch(target).catch(showDisconnected);
  else if (isArrow && target.closest("#go-to")) moveFocus(event, [...document.querySelectorAll("#go-to :is(input, a)")]);
  else if (isArrow && target.closest("#rows")) moveFocus(event, [...document.querySelectorAll("#rows a")]);
  else if (key === "Escape" && !$("dialog[open]")) closeDetail();
});

drawCharts();
// On a phone the sections are one row, which scrolls.
$(".sidebar nav").scrollLeft = ($(".sidebar [aria-current]")?.offsetLeft ?? 0) - innerWidth / 2;
document.querySelectorAll("[data-start]").forEach(stream);
