// picture.js - the overview's live picture: devices → sites → this broker → rules → targets, and each part's history on a click.
import { get, has } from "../api.js";
import { chart } from "../chart.js";
import { duration, h, number, poll, update } from "../dom.js";
import { actionRate, brokerRate, growthOf, peerRate, perSecond, ruleRate } from "../rates.js";
import { isInService, isManaged } from "./federation.js";
import { actionsWithMetrics, at, idOf } from "./integration.js";

const EVERY_MS = 2000;
const HISTORY_MS = 900000;
const SHOWN = 6;    // parts in a column; the troubled ones come first
const RULES_ASKED = 30;    // each rule's counters take one request
const URGENCY = { bad: 0, warn: 1, good: 2, soft: 3 };

// It outlives the page, so that a look at another one loses nothing. key → [[time, rate, backlog], …]
const histories = new Map();

// A part is { key, name, type, kind, state, rate, counts, backlog, age, page }. Its rate and backlog are those of the edge that leads on from it, or to a target.
function peerPart(kind, peer) {
    const isUp = peer.state === "connected";
    const part = { key: `${kind}/${peer.name}`, name: peer.name, page: `federation/${kind}/${encodeURIComponent(peer.name)}` };

    // Only the site knows what waits there during an outage.
    if (!isUp && kind === "sites") return { ...part, kind: "bad", state: `${peer.state}, backlog unknown`, rate: 0, backlog: NaN };
    return { ...part, kind: isUp ? "good" : "bad", state: isUp && peer.up.backlog_messages > Math.max(1, peer.up.rate) ? "draining" : peer.state,
        rate: peerRate(kind, peer, "up"), backlog: peer.up.backlog_messages, age: peer.up.oldest_age_ms };
}

const counted = (n, noun) => `${number(n)} ${noun}${n === 1 ? "" : "s"}`;

// What the connected gateways report of their plants.
function atSites(all) {
    const reporting = all.filter((site) => isManaged(site) && site.state === "connected");
    const [clients, count, offline] = ["clients", "device_count", "devices_offline"].map((key) => reporting.reduce((sum, site) => sum + site.health[key], 0));

    return reporting.length === 0 ? [] : [{ key: "at-sites", name: "At the sites", kind: offline ? "bad" : "good", page: "sites",
        state: `${counted(count, "device")}${offline ? ` (${number(offline)} offline)` : ""}, ${counted(clients, "client")}` }];
}

// The broker's counters include the messages of links and devices, so the clients' rates then come from their packets.
// The frames of sites count as packets too, so no counter has the clients' rate alone on a broker with sites.
async function packetRate(name, peers) {
    return peers.sites.length > 0 ? undefined : growthOf(`packets/${name}`, (await get("/metrics", { aggregate: true }))[`packets.publish.${name}`]);
}

async function devices(now, peers) {
    const listed = has("GET /devices") ? await get("/devices") : [];
    const rate = listed.length + peers.sites.length === 0 ? brokerRate(now, "received") : await packetRate("received", peers);
    const clients = Math.max(0, now.live_connections - peers.sites.filter((site) => site.state === "connected").length);

    return [...atSites(peers.sites), { key: "clients", name: "MQTT clients", kind: clients ? "good" : "soft", state: `${number(clients)} connected`, rate, page: "clients" },
        ...listed.map((d) => ({ key: `device/${d.name}`, name: d.name, kind: d.state === "online" ? "good" : "bad", state: d.state,
            rate: growthOf(`device/${d.name}`, d.readings), counts: "readings", page: `devices/${encodeURIComponent(d.name)}` }))];
}

async function broker(now) {
    const nodes = await get("/nodes");
    const running = nodes.filter((node) => node.node_status === "running").length;

    return [{ key: "broker", name: nodes.length > 1 ? "Cluster" : "This broker", kind: running < nodes.length ? "bad" : "good",
        state: nodes.length > 1 ? `${running} of ${nodes.length} nodes` : "running", rate: brokerRate(now, "received"), page: "nodes" }];
}

async function rules() {
    const { data } = await get("/rules", { limit: 1000 });

    return Promise.all(data.map(async (rule, i) => {
        const { metrics, node_metrics: nodes } = i < RULES_ASKED ? await get(`${at("rules", rule.id)}/metrics`) : { metrics: {}, node_metrics: [] };
        const fails = nodes.some((node) => node.failures?.some((failure) => Date.now() - failure.last_at < 60000));

        return { key: `rule/${rule.id}`, name: rule.id, kind: !rule.enable ? "soft" : fails ? "warn" : "good", state: !rule.enable ? "disabled" : fails ? "failing" : "running",
            rate: ruleRate(rule.id, metrics), page: `rules/${encodeURIComponent(rule.id)}` };
    }));
}

async function targets(now, peers) {
    const { links } = peers;
    const actions = await actionsWithMetrics();

    return [...links.map((link) => peerPart("links", link)),
        ...actions.map((a) => ({ key: `action/${idOf(a)}`, name: a.name, type: a.type, kind: !a.enable ? "soft" : a.status === "connected" ? "good" : "bad", state: a.enable ? a.status : "disabled",
            rate: actionRate(a), backlog: a.metrics.queuing, age: a.backlogMs, page: `connectors${at("actions", idOf(a))}` })),
        { key: "subscribers", name: "Subscribers", kind: now.subscriptions ? "good" : "soft", state: counted(now.subscriptions, "subscription"),
            rate: links.length === 0 ? brokerRate(now, "sent") : await packetRate("sent", peers), page: "subscriptions" }];
}

const sites = (_, peers) => peers.sites.map((site) => peerPart("sites", site));
const COLUMNS = [["Devices", devices], ["Sites", sites], ["Broker", broker], ["Rules", rules], ["Targets", targets]];

function remember(parts) {
    const now = Date.now();

    for (const part of parts.filter((p) => p.rate !== undefined))
        histories.set(part.key, [...(histories.get(part.key) ?? []).filter(([time]) => time > now - HISTORY_MS), [now, part.rate, part.backlog ?? 0]]);
}

function partBox(part, selectedKey, select) {
    const flow = [part.state, part.rate !== undefined && perSecond(part.rate), part.backlog > 0 && `${number(part.backlog)} waiting for ${duration(part.age)}`].filter(Boolean).join(", ");

    return h(`button.part.${part.kind}`, { type: "button", "aria-pressed": String(part.key === selectedKey), onclick: () => select(part) },
        h("span", {}, h("strong", {}, part.name), part.type && [" ", h("small", {}, part.type)]), h("small", {}, flow));
}

// A column mixes parts from several pages, so it unfolds in place.
function column(title, parts, box, isUnfolded, toggle) {
    const sorted = [...parts].sort((a, b) => URGENCY[a.kind] - URGENCY[b.kind]);

    return h("div.column", {}, h("h3", {}, title), sorted.slice(0, isUnfolded ? undefined : SHOWN).map(box), parts.length === 0 && h("small", {}, "none"),
        parts.length > SHOWN && h("button", { type: "button", "aria-expanded": String(isUnfolded), onclick: toggle }, isUnfolded ? "Show fewer" : `Show ${parts.length - SHOWN} more`));
}

// Appends the picture and keeps it current. Returns the function that stops it.
export function showPicture(place) {
    const columns = h("div.picture");
    const detail = h("div");
    let parts = [];
    let selectedKey;
    let drawHistory = () => {};
    const unfolded = COLUMNS.map(() => false);
    const drawColumns = () => update(columns, COLUMNS.map(([title], i) => column(title, parts[i], (part) => partBox(part, selectedKey, select), unfolded[i], () => toggle(i))));

    function toggle(i) {
        unfolded[i] = !unfolded[i];
        drawColumns();
    }

    function select(part) {
        const graphs = part.rate === undefined ? [] : [chart(`${part.name}: rate`, [part.counts ?? "messages"], "per second"), ...part.backlog === undefined ? [] : [chart(`${part.name}: backlog`, ["waiting"], "messages")]];

        detail.replaceChildren(h("p", {}, h("a", { href: `#/${part.page}` }, `Open ${part.name}`), graphs.length > 0 && " · The graphs cover the time that this page has been open, up to 15 minutes."), h("div.charts", {}, graphs));
        drawHistory = () => {
            const points = histories.get(part.key) ?? [];

            graphs.forEach((graph, i) => graph.show(points.map((point) => [point[0], point[i + 1]]), Math.max(60000, Date.now() - (points[0]?.[0] ?? 0))));
        };
        selectedKey = part.key;
        drawColumns();
        drawHistory();
    }

    place.append(h("section.card", { "aria-label": "Data path" }, h("h2", {}, "Data path"), columns, detail));
    return poll(place, EVERY_MS, async () => {
        const [now, allSites, links] = await Promise.all(["/monitor_current", "/federation/sites", "/federation/links"].map((path) => get(path)));

        parts = await Promise.all(COLUMNS.map(([, read]) => read(now, { sites: allSites.filter(isInService), links })));
        remember(parts.flat());
        drawColumns();
        drawHistory();
    });
}
