// nodes.js - the machines, what they do not have alike, and every counter of theirs.
import { get, getOr, has } from "../api.js";
import { card, crumbs, duration, facts, field, h, number, pill, table } from "../dom.js";
import { drainingNodes, statusPill } from "./drain.js";
import { size } from "./federation.js";

const KINDS = { in_sync: "good", behind: "warn", refused: "bad" };

// Settings of which files, environment or command line of one node say something else.
function unlike(nodes, differences) {
    return h("section.card", {}, h("h2", {}, "Settings that differ between nodes"), table([
        ["Setting", (d) => h("code", {}, d.key)],
        ...nodes.filter((n) => n.tnx_id !== undefined).map((n) => [n.node, (d) => d.values[n.node] ?? "–"]),
    ], differences, "None."));
}

function unfinishedUpgrade({ level, newest, waiting, obstacle }) {
    return card("The upgrade is not finished", facts([
        ["Feature level", String(level)], [`Waiting for level ${newest}`, waiting.join("; ")],
        ["Next step", obstacle || "Run mainspring ctl cluster raise-level when you no longer need a rollback."],
    ]));
}

async function list(place) {
    const [nodes, settings, level, stats] = await Promise.all([get("/nodes"), has("GET /cluster/settings") && get("/cluster/settings"),
        has("GET /cluster/feature_level") && get("/cluster/feature_level"),
        getOr([], "/stats")]);
    const draining = await drainingNodes();
    const freeDisk = (n) => stats.find((s) => s.node === n.node)?.["durable.disk_free_bytes"];
    const told = (n) => settings && settings.nodes.find((s) => s.node === n.node);
    const state = (n) => n && pill(n.status.replace("_", " "), KINDS[n.status]);

    place.append(h("section.card", {}, table([
        ["Node", (n) => h("a", { href: `#/nodes/${encodeURIComponent(n.node)}` }, n.node)],
        ["Status", (n) => statusPill(n, draining.includes(n.node))],
        ["Settings", (n) => n.pending_restart?.length ? [state(told(n)), " ", pill("restart needed", "warn"), h("div.details", {}, n.pending_restart.join(", "))] : state(told(n))],
        ["Version", (n) => n.version && h("span", { title: `Build ${told(n)?.build ?? "unknown"}` }, n.version)],
        ["Commit", (n) => n.commit && h("code", {}, n.commit)],
        ["Uptime", (n) => n.uptime === undefined ? undefined : duration(n.uptime)],
        ["Connected", (n) => number(n.live_connections), "number"],
        ["Memory", (n) => n.memory_used && `${n.memory_used} of ${n.memory_total}`, "number"],
        ["Free disk", (n) => freeDisk(n) ? size(freeDisk(n)) : undefined, "number"],
        ["Load", (n) => number(n.load1), "number"],
    ], nodes, "No node answers.")));
    if (level && level.waiting.length > 0) place.append(unfinishedUpgrade(level));
    if (settings && settings.drift?.length) place.append(card("The nodes differ", ...settings.drift.map((d) => h("p", {}, d.message))));
    if (settings && nodes.length > 1) place.append(unlike(settings.nodes, settings.differences));
}

async function one(place, name) {
    const path = `/nodes/${encodeURIComponent(name)}`;
    const [node, stats, metrics] = await Promise.all([get(path), get(`${path}/stats`), get(`${path}/metrics`)]);
    const filter = h("input", { type: "search", placeholder: "messages.dropped" });
    const found = h("div");
    const all = Object.entries({ ...stats, ...metrics }).sort(([a], [b]) => a.localeCompare(b));
    const refresh = () => {
        const rows = all.filter(([key]) => key.includes(filter.value));

        found.replaceChildren(table([["Counter", ([key]) => h("code", {}, key)], ["Value", ([, value]) => number(value), "number"]],
            rows, "No counters found."));
    };

    filter.addEventListener("input", refresh);
    refresh();
    place.append(crumbs("nodes", "Nodes", name), card("", facts([
        ["Status", node.node_status], ["Role", node.role], ["Version", node.version], ["Commit", node.commit], ["Uptime", duration(node.uptime)],
        ["Connected clients", number(node.live_connections)], ["Sessions", number(node.connections)], ["Limit of open files", number(node.max_fds)],
        ["Memory", `${node.memory_used} of ${node.memory_total}`], ["Load over 1, 5 and 15 minutes", [node.load1, node.load5, node.load15].map(number).join(", ")],
        ["Data folder", node.sys_path], ["Log folder", node.log_path],
    ])), card("Counters", h("div.bar", {}, field("Name contains", filter)), found));
}

const show = (place, [name]) => name ? one(place, name) : list(place);

export default { nodes: show };
