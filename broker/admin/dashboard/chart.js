// chart.js - lines over time, with axes and a tooltip that follows the pointer or the arrow keys.
import { h, svg } from "./dom.js";

const HEIGHT = 150;
const MARGIN = { left: 52, right: 20, top: 8, bottom: 22 };
const DAY = 86400;
const TIME_STEPS_S = [1, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, DAY, 2 * DAY, 7 * DAY];

const exact = (n) => n.toLocaleString("en", Math.abs(n) < 1 ? { maximumSignificantDigits: 3 } : { maximumFractionDigits: 2 });

// About four round values that enclose the range.
function valueTicks(low, high) {
    const rough = (high - low || Math.abs(high) || 1) / 3;
    const power = 10 ** Math.floor(Math.log10(rough));
    const step = power * [1, 2, 5, 10].find((factor) => factor * power >= rough * 0.999);
    const from = Math.floor(low / step);

    return Array.from({ length: Math.min(8, Math.max(1, Math.ceil(high / step) - from)) + 1 }, (_, i) => (from + i) * step);
}

// [time, label] at round local times.
function timeTicks(from, to, most) {
    const step = 1000 * (TIME_STEPS_S.find((s) => (to - from) / 1000 / s <= most) ?? TIME_STEPS_S.at(-1));
    const offset = new Date(from).getTimezoneOffset() * 60000;
    const format = step >= DAY * 1000 ? { month: "short", day: "numeric" }
        : { hour: "2-digit", minute: "2-digit", second: step < 60000 ? "2-digit" : undefined, hourCycle: "h23" };
    const ticks = [];

    for (let time = Math.ceil((from - offset) / step) * step + offset; time <= to; time += step) ticks.push([time, new Date(time).toLocaleString([], format)]);
    return ticks;
}

// names: one or two series. element.show(points, spanMs) draws points, each [time in ms, value, ...], on an axis that ends
// with the newest.
export function chart(title, names, unit = "", { fromZero = true } = {}) {
    let points = [];
    let spanMs = 60000;
    let x = () => 0;
    let pointed = -1;
    const picture = svg("svg", { height: HEIGHT, role: "img", tabindex: 0, "aria-label": `${title}. The arrow keys read out values.` });
    const cursor = svg("line", { class: "cursor", y1: MARGIN.top, y2: HEIGHT - MARGIN.bottom });
    const tooltip = h("div.tooltip", { hidden: true, role: "status" });
    const latest = names.map(() => h("b", {}, "–"));
    const peak = h("span");
    const element = h("section.card.chart", {}, h("h2", {}, unit ? `${title} (${unit})` : title), picture, tooltip,
        h("div.legend", {}, names.map((name, i) => h("span", {}, h(`span.dot.series-${i + 1}`), `${name} `, latest[i])), peak));

    function draw() {
        const width = picture.clientWidth || 300;
        const values = points.flatMap((point) => point.slice(1));
        const high = values.reduce((a, b) => Math.max(a, b), values[0] ?? 0);
        const ticks = valueTicks(values.reduce((a, b) => Math.min(a, b), fromZero ? 0 : high), high);
        const to = points.at(-1)?.[0] ?? Date.now();
        const y = (value) => HEIGHT - MARGIN.bottom - (HEIGHT - MARGIN.top - MARGIN.bottom) * (value - ticks[0]) / (ticks.at(-1) - ticks[0]);
        const tickLabel = (value) => value.toLocaleString("en", { notation: Math.abs(value) >= 1e5 ? "compact" : "standard", maximumSignificantDigits: 6 });

        x = (time) => width - MARGIN.right - (width - MARGIN.left - MARGIN.right) * Math.min(1, (to - time) / spanMs);
        picture.replaceChildren(
            ...ticks.flatMap((value) => [svg("line", { x1: MARGIN.left, x2: width - MARGIN.right, y1: y(value), y2: y(value) }),
                svg("text", { x: MARGIN.left - 6, y: y(value) + 4, "text-anchor": "end" }, tickLabel(value))]),
            ...timeTicks(to - spanMs, to, (width - MARGIN.left) / 70).map(([time, label]) =>
                svg("text", { class: "time", x: Math.min(x(time), width - 26), y: HEIGHT - 5, "text-anchor": "middle" }, label)),
            ...names.map((_, i) => svg("path", { class: `series-${i + 1}`,
                d: points.map((point, n) => `${n ? "L" : "M"}${x(point[0]).toFixed(1)} ${y(point[i + 1]).toFixed(1)}${n ? "" : "h0"}`).join("") })));
        latest.forEach((label, i) => { label.textContent = points.length ? exact(points.at(-1)[i + 1]) : "–"; });
        peak.textContent = `peak ${exact(high)}`;
        pointAt(Math.min(pointed, points.length - 1));
    }

    function pointAt(index) {
        const point = points[index];

        pointed = index;
        tooltip.hidden = !point;
        cursor.remove();
        if (!point) return;
        cursor.setAttribute("x1", x(point[0]));
        cursor.setAttribute("x2", x(point[0]));
        picture.append(cursor);
        tooltip.classList.toggle("left", x(point[0]) > picture.clientWidth / 2);
        tooltip.replaceChildren(new Date(point[0]).toLocaleString(), ...names.map((name, i) => h("div", {}, `${name}: ${exact(point[i + 1])} ${unit}`)));
    }

    picture.addEventListener("pointermove", (event) => {
        const distance = (point) => Math.abs(x(point[0]) - event.clientX + left);
        const { left } = picture.getBoundingClientRect();

        pointAt(points.reduce((best, point, i) => distance(point) < distance(points[best]) ? i : best, 0));
    });
    picture.addEventListener("keydown", ({ key }) => {
        const step = { ArrowLeft: -1, ArrowRight: 1 }[key];

        if (step) pointAt(pointed < 0 ? points.length - 1 : Math.max(0, Math.min(points.length - 1, pointed + step)));
    });
    for (const type of ["pointerleave", "blur"]) picture.addEventListener(type, () => pointAt(-1));
    new ResizeObserver(draw).observe(element);
    element.show = (newPoints, newSpanMs) => {
        points = newPoints.filter((point) => point.every(Number.isFinite));
        spanMs = newSpanMs;
        draw();
    };
    return element;
}
