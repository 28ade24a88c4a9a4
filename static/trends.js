// The charts of the trends page, drawn with uPlot. They share one cursor and one selected period.
"use strict";

(() => {
  const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
  const [MINUTE, HOUR, DAY] = [60, 3600, 86400];
  const minute = (at) => `${new Date(at * 1000).toISOString().slice(0, 16)}Z`;
  // Times are shown in the viewer's zone, whose offsets the server gives. The browser's own zone plays no part.
  const zoneAt = (at) => axis.zones.findLast((zone) => zone.at <= at) ?? axis.zones[0];
  const local = (at) => minute(at + zoneAt(at).offset);
  const clock = (at) => local(at).slice(11, 16);
  const day = (at) => `${local(at).slice(8, 10)} ${MONTHS[local(at).slice(5, 7) - 1]}`;
  const span = (from, to) => {
    const [first, last] = [zoneAt(from).name, zoneAt(to).name];
    const start = `${day(from)} ${clock(from)}${first === last ? "" : ` ${first}`}`;
    return `${start}–${day(to) === day(from) ? "" : `${day(to)} `}${clock(to)} ${last}`;
  };
  const decimal = (value, digits) => value.toLocaleString("en-GB", { maximumFractionDigits: digits });

  // As templatetags/charts.py words them.
  function duration(seconds) {
    if (seconds < 10) return `${decimal(seconds, 2)} s`;
    const units = [[DAY, "d"], [HOUR, "h"], [MINUTE, "min"], [1, "s"]];
    const at = units.findIndex(([size]) => seconds >= size);
    const rest = at < 2 && Math.floor((seconds % units[at][0]) / units[at + 1][0]);
    return `${Math.floor(seconds / units[at][0])} ${units[at][1]}${rest ? ` ${rest} ${units[at + 1][1]}` : ""}`;
  }
  const UNITS = {
    count: (value) => decimal(value, 0),
    rate: (value) => decimal(value, value < 10 ? 2 : 0),
    seconds: duration,
    share: (value) => `${value < 0.1 ? Math.ceil(value * 1000 - 1e-9) / 10 : Math.round(value * 100)} %`,
  };
  // The distances that ticks may have.
  const tens = (from) => Array.from({ length: 12 }, (_, n) => [1, 2, 5].map((m) => Number(`${m}e${from + n}`))).flat();
  const TIMES = [
    ...[0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 30],
    ...[1, 2, 5, 10, 15, 30].map((n) => n * MINUTE),
    ...[1, 2, 3, 6, 12].map((n) => n * HOUR),
    ...[1, 2, 5, 10, 30, 100, 500, 5000].map((n) => n * DAY),
  ];
  const TICKS = { count: tens(0), rate: tens(-2), share: tens(-3), seconds: TIMES };
  const LOWEST_TOP = { count: 2, rate: 0.1, share: 0.01, seconds: 0.1 };

  let axis; // since, step, steps, markers and zones
  let charts = [];
  let cursor = null; // the number of a step
  let selection = null; // the steps at which it began and ended
  const startOf = (step) => axis.since + step * axis.step;
  const clamp = (step) => Math.min(Math.max(step, 0), axis.steps - 1);
  const selected = () => [startOf(Math.min(...selection)), startOf(Math.max(...selection) + 1)];

  // Drawing ---------------------------------------------------------------------------------------------------------
  function paint(plot, chart) {
    const { ctx, bbox } = plot;
    const [style, ratio] = [getComputedStyle(chart.area), uPlot.pxRatio];
    const xOf = (at) => Math.min(Math.max(plot.valToPos(at, "x", true), bbox.left), bbox.left + bbox.width);
    const line = (...ends) => {
      ctx.beginPath();
      ctx.moveTo(ends[0], ends[1]);
      ctx.lineTo(ends[2], ends[3]);
      ctx.stroke();
    };
    ctx.save();
    ctx.lineWidth = ratio;
    ctx.strokeStyle = ctx.fillStyle = style.textDecorationColor;
    if (chart.limit && chart.limit <= plot.scales.y.max) {
      const y = Math.round(plot.valToPos(chart.limit, "y", true)) + 0.5;
      ctx.setLineDash([4 * ratio, 4 * ratio]);
      line(bbox.left, y, bbox.left + bbox.width, y);
    }
    ctx.setLineDash([]);
    for (const marker of axis.markers) {
      const x = Math.round(xOf(marker.at)) + 0.5;
      if (marker.until) {
        ctx.globalAlpha = 0.15;
        ctx.fillRect(x, bbox.top, xOf(marker.until) - x, bbox.height);
        ctx.globalAlpha = 1;
      }
      line(x, 0, x, bbox.top + bbox.height);
    }
    ctx.restore();
  }

  // Each label is a flag on its own marker's line. It may pass over another line only above that line's own flag, so
  // close markers form a staircase. A marker without room gets no flag: the tooltip and the list of changes name it.
  const ROWS = 3;
  const GAP = 8; // px between a flag and the next line or flag
  const cut = (most) => ({ label }) => (label.length > most ? `${label.slice(0, most - 1)}…` : label);
  const WORDINGS = [cut(28), cut(18), ({ word }) => word]; // the longest with which the most flags fit is taken

  function raiseFlags({ section, plot }) {
    const strip = section.querySelector(".flags");
    const [start, room] = [plot.bbox.left / uPlot.pxRatio, strip.clientWidth];
    const lines = axis.markers.map((marker) => ({ marker, x: Math.round(start + plot.valToPos(Math.max(marker.at, axis.since), "x")) }));
    const pen = document.createElement("canvas").getContext("2d");
    const style = getComputedStyle(strip);
    pen.font = `${style.fontSize} ${style.fontFamily}`;
    const isFree = (own, { row, left, right }) =>
      left >= 0 &&
      right <= room &&
      lines.every((other) => {
        if (other === own) return true;
        const { flag, x } = other;
        if (flag?.row === row && left < flag.right + GAP && flag.left - GAP < right) return false;
        if (flag?.row < row && flag.left + 1 < own.x && own.x < flag.right - 1) return false; // the line would cross it
        const isBeneath = left === own.x ? own.x < x && x < right + GAP : left - GAP < x && x < own.x;
        return !isBeneath || flag?.row < row;
      });
    // Return the number of flags that fit if `textOf` gives their texts.
    const arrange = (textOf) => {
      for (const line of lines) line.flag = undefined;
      for (const own of lines) {
        const text = textOf(own.marker);
        const width = Math.ceil(pen.measureText(text).width) + 10;
        const places = Array.from({ length: ROWS }, (_, row) => [own.x, own.x - width].map((left) => ({ text, row, left, right: left + width })));
        own.flag = places.flat().find((place) => isFree(own, place));
      }
      return lines.filter(({ flag }) => flag).length;
    };
    const counts = WORDINGS.map(arrange);
    arrange(WORDINGS[counts.indexOf(Math.max(...counts))]);
    const flagged = lines.filter(({ flag }) => flag);
    strip.style.setProperty("--rows", Math.max(0, ...flagged.map(({ flag }) => flag.row + 1)));
    strip.replaceChildren(
      ...flagged.map(({ x, flag }) => {
        const element = document.createElement("span");
        element.className = flag.left === x ? "flag" : "flag leftward";
        element.textContent = flag.text;
        element.style.setProperty("--row", flag.row);
        Object.assign(element.style, { left: `${flag.left}px`, width: `${flag.right - flag.left + 1}px` });
        return element;
      }),
    );
  }

  // Ticks stand at round times of the viewer's zone, also after a change of the clocks.
  function ticksOf(from, to, distance) {
    const all = axis.zones.flatMap(({ at, offset }, n) => {
      const first = Math.ceil((Math.max(from, at) + offset) / distance) * distance - offset;
      const end = axis.zones[n + 1]?.at ?? to + 1;
      return Array.from({ length: Math.max(0, Math.ceil((end - first) / distance)) }, (_, k) => first + k * distance);
    });
    return all.filter((at, n) => !n || at - all[n - 1] > 0.7 * distance);
  }

  function draw(chart) {
    const style = getComputedStyle(chart.area); // live, so a redraw takes the colours of a new theme
    const highest = Math.max(0, ...chart.values);
    const top = 1.08 * Math.max(highest, chart.limit && highest >= chart.limit / 4 ? chart.limit : 0, LOWEST_TOP[chart.unit]);
    const shared = {
      font: `${style.fontSize} ${style.fontFamily}`,
      stroke: () => style.textDecorationColor,
      ticks: { show: false },
    };
    const em = parseFloat(style.fontSize);
    // Each sample has a point at both ends of its step, so that one between two gaps is visible.
    const times = chart.values.flatMap((_, step) => [startOf(step), startOf(step + 1) - 0.001]);
    const options = {
      width: chart.area.clientWidth,
      height: chart.area.clientHeight,
      padding: [0.6 * em, 1.5 * em, 0, 0],
      legend: { show: false },
      cursor: { y: false, points: { show: false }, bind: Object.fromEntries(MOUSE.map((name) => [name, () => null])) },
      scales: { x: { time: false, range: [axis.since, startOf(axis.steps)] }, y: { range: [0, top] } },
      series: [
        {},
        {
          width: 1.5,
          points: { show: false },
          stroke: () => style.color,
          fill: () => `color-mix(in srgb, ${style.color} 14%, transparent)`,
        },
      ],
      axes: [
        {
          ...shared,
          size: 2 * em,
          space: 5.5 * em,
          incrs: TIMES,
          grid: { show: false },
          splits: (_, __, from, to, distance) => ticksOf(from, to, distance),
          values: (_, ticks) => ticks.map((at) => (clock(at) === "00:00" ? day(at) : clock(at))),
        },
        {
          ...shared,
          size: 4.6 * em,
          space: 2.2 * em,
          incrs: TICKS[chart.unit],
          grid: { width: 1, stroke: () => style.borderTopColor },
          values: (_, ticks) => ticks.map((value) => (value >= 1e5 && chart.unit !== "seconds" ? compact(value) : chart.format(value))),
        },
      ],
      hooks: { draw: [(plot) => (paint(plot, chart), raiseFlags({ ...chart, plot }))], setSize: [() => requestAnimationFrame(show)] },
    };
    return new uPlot(options, [times, chart.values.flatMap((value) => [value, value])], chart.area);
  }

  // Show the cursor and the selection in every chart, and point the links at the selection.
  function show() {
    const step = cursor ?? axis.steps - 1;
    const [from, to] = selection ? selected() : [axis.since, startOf(axis.steps)];
    const when = span(startOf(step), startOf(step + 1));
    const marked = axis.markers.filter(({ at }) => startOf(step) <= at && at < startOf(step + 1)).map((one) => one.label);
    for (const { section, area, plot, values, format, isPeak } of charts) {
      const value = values[step] === null ? null : format(values[step]);
      const xOf = (at) => plot.valToPos(at, "x");
      section.querySelector("[data-value]").textContent = value ?? "–";
      section.querySelector("[data-when]").textContent = `${isPeak ? "peak from" : "from"} ${day(startOf(step))} ${clock(startOf(step))} ${zoneAt(startOf(step)).name}`;
      section.querySelector("[data-current]").hidden = cursor !== null;
      section.querySelector("[data-pointed]").hidden = cursor === null;
      section.querySelector("[data-period]").textContent = selection ? span(from, to) : `Whole period, in ${document.body.dataset.zone}`;
      section.querySelector("[data-period]").title = [from, to].map((at) => minute(at).slice(0, 16).replace("T", " ")).join(" to ") + " UTC";
      section.classList.toggle("has-selection", Boolean(selection));
      area.title = cursor === null ? "" : marked.join(", ");
      area.ariaValueNow = step + 1;
      const range = selection && selection[0] !== selection[1] ? [`selected ${span(from, to)}`] : [];
      area.ariaValueText = [when, value === null ? "no sample" : `${isPeak ? "peak " : ""}${value}`, ...marked, ...range].join(", ");
      plot.setCursor({ left: cursor === null ? -10 : xOf(startOf(step + 0.5)), top: 1 }, false);
      plot.setSelect({ left: xOf(from), width: selection ? xOf(to) - xOf(from) : 0, top: 0, height: selection ? plot.over.clientHeight : 0 }, false);
      for (const link of section.querySelectorAll(".chart-items a")) {
        // An age began before the period in which it shows.
        const ages = link.hasAttribute("data-reaches-back") ? values : [];
        const since = Math.min(from, ...ages.map((age, n) => (from <= startOf(n) && startOf(n) < to ? startOf(n) - age : from)));
        link.search = link.search.replace(/([?&]since=)[^&]*/, `$1${minute(since)}`).replace(/([?&]until=)[^&]*/, `$1${minute(to)}`);
      }
    }
  }

  // Input -----------------------------------------------------------------------------------------------------------
  // Pointer events replace uPlot's mouse events, so that touch works too and a selection covers whole steps.
  const MOUSE = ["mousedown", "mouseup", "click", "dblclick", "mousemove", "mouseenter", "mouseleave"];

  function listen({ section, area, plot }) {
    const stepAt = (event) => {
      const at = plot.posToVal(event.clientX - plot.over.getBoundingClientRect().left, "x");
      return clamp(Math.floor((at - axis.since) / axis.step));
    };
    const on = (name, change) => area.addEventListener(name, (event) => (change(event), show()));
    let before = null;
    on("pointerdown", (event) => {
      if (event.button) return;
      area.setPointerCapture(event.pointerId);
      cursor = stepAt(event);
      [before, selection] = [selection, [cursor, cursor]];
    });
    on("pointermove", (event) => {
      cursor = stepAt(event);
      if (selection && area.hasPointerCapture(event.pointerId)) selection[1] = cursor;
    });
    on("pointercancel", () => ([cursor, selection] = [null, before])); // a finger scrolls the page
    on("pointerleave", () => (cursor = selection?.[1] ?? null));
    on("keydown", (event) => {
      if (event.ctrlKey || event.metaKey || event.altKey) return;
      if (event.key === "Enter") section.querySelector(".chart-items a")?.click();
      if (event.key === "Escape") cursor = selection = null;
      const by = { ArrowLeft: -1, ArrowRight: 1, PageDown: -10, PageUp: 10, Home: -axis.steps, End: axis.steps }[event.key];
      if (!by) return;
      event.preventDefault();
      const from = selection?.[1] ?? axis.steps - 1;
      cursor = clamp(from + by);
      selection = [event.shiftKey ? (selection?.[0] ?? from) : cursor, cursor];
    });
  }

  // Set-up ----------------------------------------------------------------------------------------------------------
  const compact = new Intl.NumberFormat("en-GB", { notation: "compact" }).format;
  const redraw = () => charts.forEach(({ plot }) => plot.redraw(false, true));
  const sizes = new ResizeObserver(() => {
    for (const { area, plot } of charts) plot.setSize({ width: area.clientWidth, height: area.clientHeight });
  });

  document.addEventListener("fencewatch:page", () => {
    sizes.disconnect();
    for (const { plot } of charts) plot.destroy();
    charts = [];
    cursor = selection = null;
    const all = document.getElementById("charts");
    if (!all) return;
    axis = JSON.parse(all.dataset.axis);
    for (const section of all.querySelectorAll("[data-chart]")) {
      const old = section.querySelector(".plot");
      const chart = { ...JSON.parse(section.dataset.chart), section, area: old.cloneNode() };
      old.replaceWith(chart.area); // a swap may have kept the element, with its listeners
      chart.format = UNITS[chart.unit];
      chart.plot = draw(chart);
      listen(chart);
      sizes.observe(chart.area);
      charts.push(chart);
    }
  });
  new MutationObserver(redraw).observe(document.documentElement, { attributeFilter: ["data-theme"] });
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redraw);
  document.fonts.addEventListener("loadingdone", redraw);
})();
