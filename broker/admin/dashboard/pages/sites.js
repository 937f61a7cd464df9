// sites.js - sites and links: invitations, state, queues, health, history and rollouts.
import { api, get, has, mayChange } from "../api.js";
import { chart } from "../chart.js";
import { ADDRESSES, act, button, card, crumbs, duration, facts, field, goTo, h, number, pill, poll, table, update, values, when } from "../dom.js";
import { manualLink } from "../manual.js";
import { completenessCard, isDirect, isManaged, peerQueues, peerSummary, peerTable, readPeers } from "./federation.js";

const EVERY_MS = 2000;
const MINUTE_MS = 60000;
const KINDS = {
    connected: "good", online: "good", done: "good", released: "good", unknown: "warn", suspended: "warn", retrying: "warn", planned: "warn",
    unproven: "warn", reverting: "warn", disconnected: "bad", offline: "bad", halted: "bad", rolled_back: "bad", refused: "bad",
};

const badge = (word) => pill(word.replace("_", " "), KINDS[word]);
const siteLink = (name) => h("a", { href: `#/sites/site/${encodeURIComponent(name)}` }, name);
const isAway = (site) => site.state !== "connected" && site.last_seen_ms > 0;
// A figure that the site reports is as old as its last connection.
const reported = (site, text) => [text, isAway(site) && h("div.details", {}, "when last seen")];
const health = (site, text) => isManaged(site) ? reported(site, text) : undefined;
const targetOf = (rollout) => rollout.site ? `site ${rollout.site}` : rollout.label ? `label ${rollout.label}` : "all sites";
const progressOf = ({ sites }) => `${sites.filter((s) => ["done", "superseded"].includes(s.stage)).length} of ${sites.length}`;

// The first site also needs the address that gateways connect to. Without default grants, a site gets topics of its own.
function invitation(place, { fleet, accept }) {
    const result = h("div");
    const hasDefaults = accept.up.length + accept.down.length > 0;
    const ownTopics = (name) => hasDefaults ? {} : { up: `plant/${name}/#`, down: `cmd/${name}/#` };
    const topicsField = (label, name) => field(label, h("input", { name, placeholder: ownTopics("NAME")[name] ?? "as in the settings" }));
    const serverField = !fleet.server && field("Address that gateways connect to", h("input", { name: "server", required: true, placeholder: `${location.hostname}:8883`, ...ADDRESSES }));
    const form = h("form.bar", {}, serverField, field("Name", h("input", { name: "name", required: true })),
        field("Labels", h("input", { name: "labels" })), topicsField("Topics sent up", "up"), topicsField("Topics sent down", "down"),
        h("label.check", {}, h("input", { name: "replace", type: "checkbox" }), "Replace its gateway"), h("button.main", {}, "Add site"), manualLink("deploy/fleet.html"));

    form.addEventListener("submit", act(place, async () => {
        const { name, replace, server, ...typed } = values(form);
        const lists = Object.entries({ ...!replace && ownTopics(name), ...typed }).map(([key, text]) => [key, text.split(/[ ,]+/).filter(Boolean)]);

        if (server) await api("PUT", "/configs?mode=merge", JSON.stringify({ federation: { fleet: { server } } }), "text/plain");
        const invited = await api("POST", "/federation/sites", { name, replace: Boolean(replace), ...!replace && { labels: [] }, ...Object.fromEntries(lists) });

        if (server) serverField.remove();
        update(result, h("p", {}, "Run this on the gateway. The token works once, and is not shown again."),
            h("pre", {}, `mainspring-edge join ${invited.token}`));
    }));
    return card("Add a site", form, result);
}

async function overview(place) {
    const content = h("div"), direct = h("div");
    const mayInvite = mayChange() && has("POST /federation/sites");
    // A user who may not read the settings cannot set the address either.
    const settings = mayInvite && has("GET /configs/{root}") ? await get("/configs/federation") : { fleet: { server: "unknown" }, accept: { up: ["unknown"], down: [] } };

    place.append(content, direct, mayInvite ? invitation(place, settings) : "");
    return poll(place, EVERY_MS, async () => {
        const [sites, links, rollouts] = await Promise.all([readPeers("sites"), readPeers("links"), has("GET /federation/rollouts") ? get("/federation/rollouts") : []]);

        update(content, links.length > 0 && peerTable("links", links), (sites.length > 0 || links.length === 0) && peerTable("sites", sites, [
            ["Alarms", (s) => health(s, number(s.health.alarm_count)), "number"],
            ["Devices offline", (s) => health(s, `${s.health.devices_offline} of ${s.health.device_count}`), "number"],
        ]), rollouts.length > 0 && card("Rollouts", table([
            ["Rollout", (r) => h("a", { href: `#/sites/rollout/${encodeURIComponent(r.id)}` }, r.id)],
            ["Kind", (r) => r.kind],
            ["Version", (r) => r.version],
            ["For", targetOf],
            ["Started", (r) => when(r.created_ms)],
            ["Sites done", progressOf, "number"],
            ["State", (r) => badge(r.state)],
        ], rollouts)));
        update(direct, (await get("/federation/completeness").catch(() => [])).filter(isDirect).map(completenessCard));
    });
}

function siteActions(place, path, site) {
    if (!has("POST /federation/sites")) return "";
    const action = site.status === "suspended" ? "Resume" : "Suspend";
    const retire = async () => {
        await api("DELETE", path);
        goTo("sites");
    };

    return h("div.bar", {}, button(place, action, () => api("POST", `${path}/${action.toLowerCase()}`),
        { sure: action === "Suspend" && `Suspend ${site.name}? Its link is closed until you resume it.` }),
        button(place, "Retire", retire, { kind: "danger", sure: `Retire ${site.name}, and discard the messages that wait for it?` }));
}

function oneSite(place, name) {
    const path = `/federation/sites/${encodeURIComponent(name)}`;
    const [summary, lists] = [h("div"), h("div")];
    const charts = { backlog: chart("Backlog", ["Up", "Down"]), rate: chart("Messages per second", ["Up", "Down"]) };

    place.append(crumbs("sites", "Sites", name), summary, h("div.charts", {}, Object.values(charts)), lists);
    return poll(place, EVERY_MS, async () => {
        const [completeness, [site], history, devices, log] = await Promise.all([get("/federation/completeness"), readPeers("sites", name), ...["/history", "/devices", "/log"].map((part) => get(path + part))]);
        const spanMs = Math.max(MINUTE_MS, (history.hour.at(-1)?.time_ms ?? 0) - (history.hour[0]?.time_ms ?? 0));

        update(summary, peerSummary("sites", site, [
            ["Bundle", site.bundle.layers?.map((layer) => `${layer.version} for ${layer.target}`).join(", ") || site.bundle.version || null],
            ["Variables", Object.entries(site.terms.variables ?? {}).map(([key, value]) => `${key} = ${value}`).join(", ") || null],
            ["Clients", isManaged(site) ? number(site.health.clients) : null],
        ], siteActions(place, path, site)));
        for (const [what, element] of Object.entries(charts)) element.show(history.hour.map((s) => [s.time_ms, what === "backlog" && s.connected === false ? NaN : s[`up_${what}`], s[`down_${what}`]]), spanMs);
        update(lists, completeness.filter((row) => row.site === name).map(completenessCard), peerQueues("sites", site), card("Outages", table([["From", (o) => when(o.from_ms)], ["Duration", (o) => duration((o.to_ms || Date.now()) - o.from_ms)], ["Reason", (o) => o.reason]],
            history.outages, "No outages.")), !isManaged(site) ? card("", h("p.empty", {}, "This site has not reported its alarms, devices and warnings. A gateway reports them once it has joined with a token, or has the setting federation.gateway.link.")) : [
            card(isAway(site) ? "Alarms when last seen" : "Alarms", table([["Alarm", (a) => a.name], ["Message", (a) => a.message]], site.health.alarms, "No alarms.")),
            card("Devices", table([["Device", (d) => d.name], ["Driver", (d) => d.driver], ["State", (d) => isAway(site) ? [badge("unknown"), h("div.details", {}, `${d.state} ${duration(site.last_seen_age_ms)} ago`)] : badge(d.state)], ["Reason", (d) => d.reason || undefined]],
                devices, "No devices.")),
            card("Warnings", table([["Time", (l) => when(l.time_ms)], ["Text", (l) => l.text]], log.slice(-20).reverse(), "No warnings."))]);
    });
}

// What a planned bundle would do, as one row for each setting and site.
function changesCard(sites) {
    const notes = sites.flatMap((site) => [site.problem, ...site.needs.map((option) => `It must be signed with ${option}.`)].filter(Boolean)
        .map((text) => h("div", {}, `${site.name}: ${text}`)));

    return card("Changes", notes, table([
        ["Site", (c) => siteLink(c.site)],
        ["Change", (c) => c.after === undefined ? pill("removed", "warn") : c.before === undefined ? "added" : "changed"],
        ["Setting", (c) => c.key],
        ["Before", (c) => c.before],
        ["After", (c) => c.after],
    ], sites.flatMap((site) => site.changes.map((change) => ({ site: site.name, ...change }))), "Nothing changes."));
}

function rolloutActions(place, path, { state, kind, sites }) {
    if (!has("POST /federation/sites")) return "";    // all changes of sites have one scope
    const canResume = ["halted", "planned"].includes(state) || sites.some((s) => s.stage === "unproven" && !s.skipped);
    const canFinish = kind === "update" && sites.some((s) => s.stage === "done" && s.awaits_finish);

    return h("div.bar", {}, canResume && button(place, state === "planned" ? "Start" : "Resume", () => api("POST", `${path}/resume`)),
        canFinish && button(place, "Finish", () => api("POST", `${path}/finish`),
            { kind: "danger", sure: "Restart these gateways with the new features? The update can then no longer be reverted." }),
        !["planned", "reverting", "reverted"].includes(state) && button(place, "Revert", () => api("POST", `${path}/revert`, {}),
            { kind: "danger", sure: `Return the sites that have this ${kind} to the one that they had before?` }));
}

function findingsOf({ findings = [], reports_devices }) {
    const lines = findings.map((f) => `${f.kind} ${f.name} ${f.detail}`).concat(reports_devices ? [] : "devices unknown");

    return lines.length ? h("div", {}, lines.map((line) => h("div", {}, line))) : undefined;
}

function oneRollout(place, id) {
    const path = `/federation/rollouts/${encodeURIComponent(id)}`;
    const content = h("div");

    place.append(crumbs("sites", "Sites", `Rollout ${id}`), content);
    return poll(place, EVERY_MS, async () => {
        const rollout = await get(path);
        const changes = rollout.state === "planned" && rollout.kind === "bundle" && await get(`${path}/changes`);

        update(content, card("", facts([["State", badge(rollout.state)], ["Kind", rollout.kind], ["Version", rollout.version],
            ["For", targetOf(rollout)], ["Sites done", progressOf(rollout)]]),
            rolloutActions(place, path, rollout)), changes && changesCard(changes), card("Sites", table([
            ["Site", (s) => siteLink(s.name)],
            ["Stage", (s) => [badge(s.stage), s.stage === "downloading" && ` ${s.percent}%`]],
            ["Connected", (s) => s.connected ? "yes" : "no"],
            ["Version", (s) => s.version ? [s.version, s.awaits_finish && h("div.details", {}, "not finished")] : undefined],
            ["Bundles", (s) => s.bundles?.join(", ") || undefined],
            ["Findings", findingsOf],
            ["Reason", (s) => s.reason || undefined],
        ], rollout.sites, "No site matches.")));
    });
}

function oneLink(place, name) {
    const content = h("div");

    place.append(crumbs("sites", "Sites", name), content);
    return poll(place, EVERY_MS, async () => {
        const [link] = await readPeers("links", name);

        update(content, peerSummary("links", link), peerQueues("links", link));
    });
}

function show(place, [kind, name]) {
    if (!name) return overview(place);
    if (kind === "links") return oneLink(place, name);
    return kind === "rollout" ? oneRollout(place, name) : oneSite(place, name);
}

export default { sites: show };
