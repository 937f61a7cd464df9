// picture.js - the overview's live picture: devices → sites → this broker → rules → targets, and each part's history on a click.
import { get, getOr } from "../api.js";
import { chart } from "../chart.js";
import { duration, h, number, poll, problem, update } from "../dom.js";
import { actionRate, brokerRate, growthOf, peerRate, perSecond, ruleRate } from "../rates.js";
import { colourOf, readVerdicts } from "../verdicts.js";
import { isInService, isManaged, pageOf } from "./federation.js";
import { at, idOf } from "./integration.js";
import { RULES_MAX, flowRow } from "./rules.js";

const EVERY_MS = 2000;
const HISTORY_MS = 900000;
const HISTORY_EVERY_MS = 10000;    // as often as the broker takes a sample
const SHOWN = 6;    // parts in a column; the troubled ones come first
const URGENCY = { bad: 0, warn: 1, good: 2, soft: 3 };

const SVG = "http://www.w3.org/2000/svg";

// Each of these returns the function that reads a part's history as [[time, rate, backlog], …].
const partHistory = (kind, name) => async () => (await get(`/monitor/parts/${kind}/${encodeURIComponent(name)}`)).map((s) => [s.time_stamp, s.per_minute / 60, s.backlog]);
const siteHistory = (name) => async () => (await get(`/federation/sites/${encodeURIComponent(name)}/history`)).hour.map((s) => [s.time_ms, s.up_rate, s.connected ? s.up_backlog : NaN]);
const brokerHistory = (counter) => async () => (await get("/monitor", { latest: HISTORY_MS / 1000 }))
    .flatMap((s, i, all) => i > 0 ? [[s.time_stamp, s[counter] * 1000 / Math.max(1, s.time_stamp - all[i - 1].time_stamp), 0]] : []);

const judged = (verdict) => ({ kind: colourOf(verdict), state: verdict.state });

// A part is { key, name, type, kind, state, rate, sentRate, counts, backlog, age, page, history, to, flow }. Its rate and backlog are those of the edge that
// leads on from it, or to a target. `to` has the keys of a rule's targets, and `flow` makes its details.
function peerPart(kind, peer, verdicts) {
    const isUp = peer.state === "connected";
    const part = { key: `${kind}/${peer.name}`, name: peer.name, ...judged(verdicts.of(kind.slice(0, -1), peer.name)), page: pageOf(kind, peer), history: kind === "sites" ? siteHistory(peer.name) : partHistory(kind, peer.name) };

    // Only the site knows what waits there during an outage.
    if (!isUp && kind === "sites") return { ...part, state: `${part.state}, backlog unknown`, rate: 0, backlog: NaN };
    return { ...part, state: isUp && peer.up.backlog_messages > Math.max(1, peer.up.rate) ? `${part.state}, draining` : part.state,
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
    const listed = await getOr([], "/devices");
    const hasOnlyClients = listed.length + peers.sites.length === 0;
    const rate = hasOnlyClients ? brokerRate(now, "received") : await packetRate("received", peers);
    const clients = Math.max(0, now.live_connections - peers.sites.filter((site) => site.state === "connected").length);

    return [...atSites(peers.sites), { key: "clients", name: "MQTT clients", kind: clients ? "good" : "soft", state: `${number(clients)} connected`, rate, page: "clients",
        history: hasOnlyClients ? brokerHistory("received") : partHistory("packets", "received") },
        ...listed.map((d) => ({ key: `device/${d.name}`, name: d.name, ...judged(peers.verdicts.of("device", d.name)),
            rate: d.state === "unknown" ? undefined : growthOf(`device/${d.node}/${d.name}`, d.readings), counts: "readings", page: `devices/${encodeURIComponent(d.name)}`, history: partHistory("devices", d.name) }))];
}

async function broker(now) {
    const nodes = await getOr([], "/nodes");
    const running = nodes.filter((node) => node.node_status === "running").length;

    return [{ key: "broker", name: nodes.length > 1 ? "Cluster" : "This broker", kind: running < nodes.length ? "bad" : "good",
        state: nodes.length > 1 ? `${running} of ${nodes.length} nodes` : "running", rate: brokerRate(now, "received"), page: "nodes", history: brokerHistory("received") }];
}

// A rule that republishes feeds the broker's subscribers. Other built-in actions have no target.
const targetKeys = (rule) => rule.actions.flatMap((named) => typeof named === "string" ? [`action/${named}`] : named.function === "republish" ? ["subscribers"] : []);

async function rules(_, { links, actions, verdicts }) {
    const { data, meta } = await getOr({ data: [], meta: {} }, "/rules", { limit: RULES_MAX });
    const direct = { key: "direct", name: "No rule", kind: "soft", state: "as published", page: "subscriptions", to: [...links.map((link) => `links/${link.name}`), "subscribers"] };

    return [...data.map((rule) => {
        const verdict = verdicts.of("rule", rule.id);

        return { key: `rule/${rule.id}`, name: rule.id, ...judged(verdict), rate: ruleRate(rule.id, verdict.metrics), page: `rules/${encodeURIComponent(rule.id)}`,
            history: partHistory("rules", rule.id), to: targetKeys(rule), flow: () => flowRow({ ...rule, verdict }, actions) };
    }), ...meta.hasnext ? [{ key: "more-rules", name: "Further rules", kind: "soft", state: "not shown here", page: "rules" }] : [], direct];
}

// An action's own rate counts what it takes into its queue, also while its target is down.
function withSentRate(action, verdict) {
    const rate = growthOf(`sent/${idOf(action)}`, verdict.metrics.success ?? 0);

    return { ...action, verdict, sentRate: verdict.state === "disconnected" && !verdict.node ? 0 : rate };
}

async function targets(now, peers) {
    const { links, actions } = peers;

    return [...links.map((link) => peerPart("links", link, peers.verdicts)),
        ...actions.map((a) => ({ key: `action/${idOf(a)}`, name: a.name, type: a.type, ...judged(a.verdict), sentRate: a.sentRate, counts: "records from rules",
            rate: actionRate({ ...a, metrics: a.verdict.metrics }), backlog: a.verdict.metrics.queuing, age: a.verdict.backlog_age_ms, page: `connectors${at("actions", idOf(a))}`, history: partHistory("actions", idOf(a)) })),
        { key: "subscribers", name: "Subscribers", kind: now.subscriptions ? "good" : "soft", state: counted(now.subscriptions, "subscription"),
            rate: links.length === 0 ? brokerRate(now, "sent") : await packetRate("sent", peers), page: "subscriptions",
            history: links.length === 0 ? brokerHistory("sent") : partHistory("packets", "sent") }];
}

const sites = (_, peers) => [...peers.sites.map((site) => peerPart("sites", site, peers.verdicts)),
    ...peers.suspended.map((site) => ({ key: `sites/${site.name}`, name: site.name, ...judged(peers.verdicts.of("site", site.name)), page: pageOf("sites", site) }))];
const COLUMNS = [["Devices", devices], ["Sites", sites], ["Broker", broker], ["Rules", rules], ["Targets", targets]];

function partBox(part, selectedKey, select, nameOf) {
    const flow = [part.state, part.rate !== undefined && perSecond(part.sentRate ?? part.rate), part.backlog > 0 && `${number(part.backlog)} waiting for ${duration(part.age)}`].filter(Boolean).join(", ");

    return h(`button.part.${part.kind}`, { type: "button", "data-key": part.key, "aria-pressed": String(part.key === selectedKey), onclick: () => select(part) },
        h("span", {}, h("strong", {}, part.name), part.type && [" ", h("small", {}, part.type)]), h("small", {}, flow),
        part.to && h("small.targets", {}, `→ ${part.to.map(nameOf).join(", ") || "no target"}`));
}

// A column mixes parts from several pages, so it unfolds in place.
function column(title, parts, box, isUnfolded, toggle) {
    const sorted = [...parts].sort((a, b) => URGENCY[a.kind] - URGENCY[b.kind]);

    return h("div.column", {}, h("h3", {}, title), sorted.slice(0, isUnfolded ? undefined : SHOWN).map(box), parts.length === 0 && h("small", {}, "none"),
        parts.length > SHOWN && h("button", { type: "button", "aria-expanded": String(isUnfolded), onclick: toggle }, isUnfolded ? "Show fewer" : `Show ${parts.length - SHOWN} more`));
}

// Draws a line from each rule that is shown to each of its targets that is shown.
function drawEdges(svg, columns, rulesAndDirect, selectedKey) {
    const origin = svg.getBoundingClientRect();
    const boxOf = (key) => columns.querySelector(`[data-key="${CSS.escape(key)}"]`)?.getBoundingClientRect();

    svg.replaceChildren(...rulesAndDirect.flatMap((rule) => rule.to.flatMap((key) => {
        const [from, to] = [boxOf(rule.key), boxOf(key)];

        if (!from || !to) return [];
        const [x1, y1, x2, y2] = [from.right - origin.x, from.y + from.height / 2 - origin.y, to.left - origin.x, to.y + to.height / 2 - origin.y];
        const edge = document.createElementNS(SVG, "path");

        edge.setAttribute("d", `M${x1},${y1} C${(x1 + x2) / 2},${y1} ${(x1 + x2) / 2},${y2} ${x2},${y2} m-5,-4 l5,4 l-5,4`);
        edge.classList.toggle("selected", [rule.key, key].includes(selectedKey));
        Object.assign(edge.dataset, { from: rule.key, to: key });
        return [edge];
    })));
}

// Shows the graphs of `part` in `detail`, and returns the function that brings them up to date.
function showDetail(detail, part) {
    const graphs = part.rate === undefined && !part.flow ? [] : [chart(`${part.name}: rate`, [part.counts ?? "messages"], "per second"), ...part.backlog === undefined ? [] : [chart(`${part.name}: backlog`, ["waiting"], "messages")]];
    const flow = h("div");
    let stored = [];
    let readAt = 0;

    detail.replaceChildren(h("p", {}, h("a", { href: `#/${part.page}` }, `Open ${part.name}`)), flow, h("div.charts", {}, graphs));
    return async (current) => {
        update(flow, current.flow?.());
        if (graphs.length > 0 && Date.now() - readAt >= HISTORY_EVERY_MS) {
            readAt = Date.now();
            stored = await current.history();
        }
        const points = [...stored.filter(([time]) => time > Date.now() - HISTORY_MS && time < Date.now()), [Date.now(), current.rate, current.backlog ?? 0]];

        graphs.forEach((graph, i) => graph.show(points.map((point) => [point[0], point[i + 1]]), Math.max(60000, Date.now() - points[0][0])));
    };
}

// Appends the picture and keeps it current. Returns the function that stops it.
export function showPicture(place) {
    const columns = h("div.picture");
    const edges = document.createElementNS(SVG, "svg");
    const detail = h("div");
    const unfolded = COLUMNS.map(() => false);
    const find = (key) => parts.flat().find((part) => part.key === key);
    const nameOf = (key) => find(key)?.name ?? `${key.replace("action/", "")} (missing)`;
    const redrawEdges = () => drawEdges(edges, columns, parts.flat().filter((part) => part.to), selectedKey);
    const resizes = new ResizeObserver(redrawEdges);
    let parts = [];
    let selectedKey;
    let updateDetail;

    function drawColumns() {
        update(columns, COLUMNS.map(([title], i) => column(title, parts[i], (part) => partBox(part, selectedKey, select, nameOf), unfolded[i], () => toggle(i))));
        redrawEdges();
    }

    function toggle(i) {
        unfolded[i] = !unfolded[i];
        drawColumns();
    }

    function select({ key }) {
        selectedKey = key;
        updateDetail = showDetail(detail, find(key));
        drawColumns();
        detail.scrollIntoView({ block: "nearest" });
        updateDetail(find(key)).catch((error) => detail.prepend(problem(error)));
    }

    edges.classList.add("edges");
    edges.ariaHidden = "true";
    resizes.observe(columns);
    place.append(h("section.card", { "aria-label": "Data path" }, h("h2", {}, "Data path"), h("div.path", {}, columns, edges), detail));
    const stop = poll(place, EVERY_MS, async () => {
        const [now, verdicts, listed, allSites, links] = await Promise.all([get("/monitor_current"), readVerdicts("rule", "action", "device", "site", "link"),
            ...["/actions_summary", "/federation/sites", "/federation/links"].map((path) => getOr([], path))]);
        const actions = listed.map((action) => withSentRate(action, verdicts.of("action", idOf(action))));

        parts = await Promise.all(COLUMNS.map(([, read]) => read(now, { sites: allSites.filter(isInService), suspended: allSites.filter((site) => site.status === "suspended"), links, actions, verdicts })));
        drawColumns();
        if (find(selectedKey)) await updateDetail(find(selectedKey));
    });

    return () => {
        resizes.disconnect();
        stop();
    };
}
