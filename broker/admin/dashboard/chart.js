// chart.js - lines over time, drawn by Chart.js, with a tooltip that follows the pointer or the arrow keys.
// The library is loaded on first use. A build without it shows only the legend and the tooltip.
import { h, loadFile } from "./dom.js";

const DAY = 86400;
const TIME_STEPS_S = [1, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, DAY, 2 * DAY, 7 * DAY];
const TICK_WIDTH = 85;

let loading;

const rounded = (n) => n.toLocaleString("en", Math.abs(n) < 1 ? { maximumSignificantDigits: 3 } : { maximumFractionDigits: 2 });
const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

// Chart.js has a time scale only with a date library, so round local times are put on a linear one.
function timeAxis() {
    let format;

    function afterBuildTicks(axis) {
        const most = Math.max(2, axis.chart.width / TICK_WIDTH);
        const step = 1000 * (TIME_STEPS_S.find((s) => (axis.max - axis.min) / 1000 / s <= most) ?? TIME_STEPS_S.at(-1));
        const offset = new Date(axis.min).getTimezoneOffset() * 60000;

        format = step >= DAY * 1000 ? { month: "short", day: "numeric" }
            : { hour: "2-digit", minute: "2-digit", second: step < 60000 ? "2-digit" : undefined, hourCycle: "h23" };
        axis.ticks = [];
        for (let value = Math.ceil((axis.min - offset) / step) * step + offset; value <= axis.max; value += step) axis.ticks.push({ value });
    }

    return { type: "linear", afterBuildTicks, grid: { display: false },
        ticks: { maxRotation: 0, color: () => colour("--soft"), callback: (time) => new Date(time).toLocaleString([], format) } };
}

const positionAxis = () => ({ type: "linear", grid: { display: false }, ticks: { precision: 0, maxRotation: 0, color: () => colour("--soft") } });

function valueAxis(fromZero) {
    const callback = (value) => value.toLocaleString("en", { notation: Math.abs(value) >= 1e5 ? "compact" : "standard", maximumSignificantDigits: 6 });

    return { beginAtZero: fromZero, grid: { color: () => colour("--line"), drawBorder: false }, ticks: { maxTicksLimit: 5, color: () => colour("--soft"), callback } };
}

// names: one or two series. element.show(points, spanMs, note) draws points, each [time in ms, value, ...], on an axis that ends
// with the newest. A value that is unknown (NaN) leaves a gap in its own line. The note follows the peak.
// With byPosition, points have their position in a list instead of a time. format() gives the text of a value.
export function chart(title, names, unit = "", { fromZero = true, byPosition = false, format = rounded } = {}) {
    let points = [];
    let spanMs = 60000;
    let peakNote = "";
    let pointed = -1;
    let plot;
    const canvas = h("canvas", { role: "img", tabindex: 0, "aria-label": `${title}. The arrow keys read out values.` });
    const tooltip = h("div.tooltip", { hidden: true, role: "status" });
    const latest = names.map(() => h("b", {}, "–"));
    const peak = h("span");
    const element = h("section.card.chart", {}, h("h2", {}, unit ? `${title} (${unit})` : title), h("div.plot", {}, canvas), tooltip,
        h("div.legend", {}, names.map((name, i) => h("span", {}, h(`span.dot.series-${i + 1}`), `${name} `, latest[i])), peak));

    // No line would show such a point.
    const isAlone = (index, series) => [index - 1, index + 1].every((other) => !Number.isFinite(points[other]?.[series + 1]));
    const text = (value) => Number.isFinite(value) ? format(value) : "unknown";

    function draw() {
        const values = points.flatMap((point) => point.slice(1)).filter(Number.isFinite);
        const to = points.at(-1)?.[0] ?? Date.now();

        latest.forEach((label, i) => { label.textContent = points.length ? text(points.at(-1)[i + 1]) : "–"; });
        peak.textContent = values.length === 0 && points.length > 0 ? "" : `peak ${format(values.reduce((a, b) => Math.max(a, b), values[0] ?? 0))} ${peakNote}`.trim();
        if (plot) {
            plot.setActiveElements([]);
            plot.data.datasets.forEach((series, i) => Object.assign(series, {
                data: points.map((point) => ({ x: point[0], y: Number.isFinite(point[i + 1]) ? point[i + 1] : NaN })), pointRadius: points.map((_, k) => (isAlone(k, i) ? 2 : 0)),
                borderColor: colour(`--series-${i + 1}`), backgroundColor: colour(`--series-${i + 1}`),
            }));
            Object.assign(plot.options.scales.x, { min: to - spanMs, max: to });
            plot.update();
        }
        pointAt(Math.min(pointed, points.length - 1));
    }

    function pointAt(index) {
        const point = points[index];

        pointed = index;
        tooltip.hidden = !point;
        plot?.setActiveElements(point ? names.map((_, datasetIndex) => ({ datasetIndex, index })) : []);
        plot?.render();
        if (!point) return;
        tooltip.classList.toggle("left", points.at(-1)[0] - point[0] < spanMs / 2);
        tooltip.replaceChildren(byPosition ? `Position ${point[0]}` : new Date(point[0]).toLocaleString(), ...names.map((name, i) => h("div", {}, `${name}: ${text(point[i + 1])} ${unit}`)));
    }

    // Chart.js keeps a chart until it is destroyed, so the plot lives as long as the element is in the page.
    async function followElement() {
        const Chart = await (loading ??= loadFile("script", { src: "lib/chart.js" }).then(() => window.Chart, () => null));

        if (!element.isConnected) {
            plot?.destroy();
            plot = undefined;
        } else if (!Chart) {
            canvas.parentElement.hidden = true;
        } else {
            plot ??= new Chart(canvas, { type: "line", data: { datasets: names.map((label) => ({ label, data: [], borderWidth: 2 })) }, options: {
                animation: false, parsing: false, maintainAspectRatio: false, events: [], scales: { x: byPosition ? positionAxis() : timeAxis(), y: valueAxis(fromZero) },
                plugins: { legend: { display: false }, tooltip: { enabled: false } },
            } });
            draw();
        }
    }

    canvas.addEventListener("pointermove", (event) => {
        pointAt(plot?.getElementsAtEventForMode(event, "nearest", { axis: "x", intersect: false }, false)[0]?.index ?? -1);
    });
    canvas.addEventListener("keydown", ({ key }) => {
        const step = { ArrowLeft: -1, ArrowRight: 1 }[key];

        if (step) pointAt(pointed < 0 ? points.length - 1 : Math.max(0, Math.min(points.length - 1, pointed + step)));
    });
    for (const type of ["pointerleave", "blur"]) canvas.addEventListener(type, () => pointAt(-1));
    new ResizeObserver(followElement).observe(element);
    element.show = (newPoints, newSpanMs, note = "") => {
        points = newPoints.filter((point) => Number.isFinite(point[0]));
        spanMs = newSpanMs;
        peakNote = note;
        draw();
    };
    return element;
}
