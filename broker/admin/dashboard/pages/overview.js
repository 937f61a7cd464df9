// overview.js - health, counts, and graphs of the last minutes up to the last seven days.
import { get, severalNodes } from "../api.js";
import { chart } from "../chart.js";
import { field, h, number, poll, tile, update } from "../dom.js";
import { brokerRate } from "../rates.js";
import { firstStep } from "./admit.js";
import { showHealth } from "./health.js";
import { showPicture } from "./picture.js";

const EVERY_MS = 2000;
const HISTORY_EVERY_MS = 30000;
const LIVE_S = 300;
const MB = 1048576;

const tiles = [
    ["Connected", "live_connections"], ["Sessions", "connections"], ["Subscriptions", "subscriptions"],
    ["Topics", "topics"], ["Retained", "retained_msg_count"], ["Shared subscriptions", "shared_subscriptions"],
];

// title, series, unit, the values from GET /monitor_current, the values from a sample of GET /monitor that covers t seconds
const charts = [
    ["Messages", ["received", "sent"], "per second", (n, scope) => [brokerRate(n, "received", scope), brokerRate(n, "sent", scope)], (s, t) => [s.received / t, s.sent / t]],
    ["Dropped messages", ["dropped"], "per second", (n, scope) => [brokerRate(n, "rejected", scope) + (brokerRate(n, "lost", scope) ?? 0)],
        (s, t) => [(s.rejected + (s.lost ?? 0)) / t]],
    ["Connections", ["connected"], "clients", (n) => [n.live_connections], (s) => [s.live_connections]],
    ["CPU", ["used"], "% of a core", (n) => [n.cpu_use], (s, t) => [s.cpu_ms / 10 / t]],
    ["Memory", ["used"], "MB", (n) => [n.memory_bytes / MB], (s) => [s.memory_bytes / MB]],
    ["Stored for offline sessions", ["on disk"], "MB", (n) => [n.durable_kept_bytes / MB], (s) => [s.durable_kept_bytes / MB]],
    ["Disk sync time", ["mean"], "ms", (n) => [n.durable_sync_us / 1000], (s) => [s.durable_syncs ? s.durable_sync_us / s.durable_syncs / 1000 : 0]],
];

const spans = [["Live", LIVE_S], ["1 hour", 3600], ["6 hours", 21600], ["1 day", 86400], ["3 days", 259200], ["7 days", 604800]];

// The points of each chart.
async function history(scope, spanS) {
    const samples = await get(`/monitor${scope}`, { latest: spanS });
    const gap = (i) => samples[i] && samples[i - 1] && samples[i].time_stamp - samples[i - 1].time_stamp;

    return charts.map(([, , , , read]) => samples.map((s, i) => [s.time_stamp, ...read(s, Math.max(1, (gap(i) ?? gap(i + 1) ?? 10000) / 1000))]));
}

async function show(place) {
    const [nodes, step] = await Promise.all([severalNodes(), firstStep()]);
    const span = h("select", { name: "span" }, spans.map(([name, s]) => h("option", { value: s }, name)));
    const node = h("select", { name: "node" }, h("option", { value: "" }, "all"), nodes.map((n) => h("option", {}, n)));
    const counts = h("div.tiles.counts");
    const drawn = charts.map(([title, names, unit]) => chart(title, names, unit));

    drawn[charts.findIndex(([title]) => title === "Dropped messages")].append(
        h("p", {}, h("small", {}, "Messages that the broker did not take, and stored ones that were lost. ", h("a", { href: "#/refusals" }, "See the reasons"))));
    place.append(step);
    const stopPicture = showPicture(place);
    const stopHealth = showHealth(place, place.lastElementChild);
    let stopGraphs;

    function restart() {
        const scope = node.value && `/nodes/${encodeURIComponent(node.value)}`;
        const spanS = Number(span.value);
        let points;
        let readAt = 0;

        stopGraphs?.();
        stopGraphs = poll(place, EVERY_MS, async (isCurrent) => {
            if (!points || (spanS !== LIVE_S && Date.now() - readAt > HISTORY_EVERY_MS)) {
                points = await history(scope, spanS);
                readAt = Date.now();
            }
            const now = await get(`/monitor_current${scope}`);

            if (!isCurrent()) return;
            update(counts, tiles.map(([name, key]) => tile(name, number(now[key]))));
            if (spanS === LIVE_S) points = points.map((some, i) => [...some.filter(([time]) => time > Date.now() - LIVE_S * 1000), [Date.now(), ...charts[i][3](now, scope)]]);
            drawn.forEach((one, i) => one.show(points[i], spanS * 1000));
        });
    }

    place.append(counts, h("div.bar", {}, field("Time range", span), nodes.length > 0 && field("Node", node)), h("div.charts", {}, drawn));
    span.addEventListener("change", restart);
    node.addEventListener("change", restart);
    restart();
    return () => {
        stopPicture();
        stopHealth();
        stopGraphs();
    };
}

export default { overview: show };
