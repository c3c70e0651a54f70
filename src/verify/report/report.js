"use strict";
// Filters by probe and API server, and zooms each drawing. The URL fragment stores the view, so it can be shared.

// For each key: the factor for the visible span, and the share of the span to scroll by.
const KEYS = { "+": [0.5, 0], "=": [0.5, 0], "-": [2, 0], ArrowLeft: [1, -0.25], ArrowRight: [1, 0.25], 0: [Infinity, 0] };
// The highest zoom factor. The drawing has a resolution of half a pixel.
const MOST = 16;

const choice = document.getElementById("choice");
const chosen = () => [...choice.querySelectorAll(":checked")].map(box => [box.name, box.value]);
const number = (node, name) => Number(node.getAttribute(name));
const within = (value, least, most) => Math.min(Math.max(value, least), most);

function timeline(part) {
  const svg = part.querySelector("svg"), axis = svg.querySelector(".axis"), field = svg.querySelector(".b");
  const from = Number(svg.dataset.from), to = Number(svg.dataset.to), bottom = Number(axis.dataset.bottom);
  const left = number(field, "x"), right = left + number(field, "width"), top = number(field, "y");
  const [, , wide, high] = svg.getAttribute("viewBox").split(" ").map(Number);
  const lines = [...svg.querySelectorAll(".ok")].map(line => [line, line.getAttribute("d")]);
  const bars = [...svg.querySelectorAll("rect:not(.b)")].map(bar => {
    const next = bar.nextElementSibling, x = number(bar, "x");
    return { bar, x, end: x + number(bar, "width"), high: number(bar, "height"), label: next?.tagName === "text" && next };
  });
  let begin = from, length = to - from;

  function look(first, wanted) {
    length = within(wanted, (to - from) / MOST, to - from);
    begin = within(first, from, to - length);
  }

  function draw() {
    // Move lanes up to close the gaps of hidden ones.
    let up = 0;
    for (const lane of svg.querySelectorAll("[data-high]")) {
      lane.setAttribute("transform", `translate(0 ${-up})`);
      if (lane.style.display) up += Number(lane.dataset.high);
    }
    svg.setAttribute("viewBox", `0 0 ${wide} ${high - up}`);

    const place = second => left + (second - begin) / length * (right - left);
    const moved = x => place(from + (x - left) / (right - left) * (to - from));
    for (const { bar, x, end, high, label } of bars) {
      const start = within(moved(x), left, right), room = within(moved(end), left, right) - start;
      bar.setAttribute("x", start);
      bar.setAttribute("width", room);
      const phase = bar.matches(".f,.h");
      if (phase) bar.setAttribute("height", high - up);
      if (!label) continue;
      label.setAttribute("x", start + 4);
      label.style.display = room > (phase ? 0 : label.textContent.length * 6.2 + 6) ? "inline" : "none";
    }
    for (const [line, whole] of lines) {
      line.setAttribute("d", whole.replace(/M([\d.]+)([^M]+)/g, (_, x, rest) =>
        within(moved(x), left, right) === moved(x) ? `M${moved(x).toFixed(1)}${rest}` : ""));
    }

    const step = [0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 30, 60, 120].find(step => length / step <= 16) ?? 300;
    const marks = [];
    for (let turn = Math.ceil(begin / step); turn * step <= begin + length; turn++) {
      const x = place(turn * step).toFixed(1), second = Number((turn * step).toFixed(2));
      marks.push(`<path class="g" d="M${x} ${top}V${bottom - up}"/><text class="t s m" x="${x}" y="${bottom - up + 16}">${second} s</text>`);
    }
    axis.innerHTML = marks.join("");
  }

  function go(key) {
    const before = [begin, length].join();
    const [longer, on] = KEYS[key];
    look(begin + length * on, length * longer);
    return [begin, length].join() !== before && change();
  }
  part.addEventListener("click", event => event.target.value && go(event.target.value));
  part.addEventListener("keydown", event => {
    // Leave keys without an effect, such as an arrow at full view, to the browser.
    if (event.key in KEYS && !event.ctrlKey && !event.altKey && !event.metaKey && go(event.key)) event.preventDefault();
  });

  return {
    draw,
    span: () => length < to - from ? [[part.id, `${begin.toFixed(2)}..${(begin + length).toFixed(2)}`]] : [],
    read(view) {
      const [first, last] = (view.get(part.id) ?? "").split("..").map(Number);
      if (last > first) look(first, last - first);
      else look(from, Infinity);
    },
  };
}

const timelines = [...document.querySelectorAll(".time")].map(timeline);

function show() {
  for (const kind of ["client", "server"]) {
    const only = chosen().filter(([name]) => name === kind).map(([, value]) => value);
    for (const part of document.querySelectorAll(`[data-${kind}]`)) {
      part.style.display = !only.length || only.includes(part.dataset[kind]) ? "" : "none";
    }
  }
  for (const one of timelines) one.draw();
}

function change() {
  show();
  history.replaceState(null, "", `#${new URLSearchParams([...chosen(), ...timelines.flatMap(one => one.span())])}`);
  return true;
}

function read() {
  const view = new URLSearchParams(location.hash.slice(1));
  for (const box of choice.querySelectorAll("input")) box.checked = view.getAll(box.name).includes(box.value);
  for (const one of timelines) one.read(view);
  show();
}

for (const part of document.querySelectorAll("[hidden]")) part.hidden = false;
choice.addEventListener("change", change);
addEventListener("hashchange", read);
read();
