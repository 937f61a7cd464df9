// health.js - the part of the overview that answers "is anything wrong?".
import { get, getOr, has } from "../api.js";
import { inControlWords } from "../controls.js";
import { duration, h, number, poll, update } from "../dom.js";
import { isTroubled, readVerdicts, reasonOf } from "../verdicts.js";
import { attention, causeOfAlarm, failureCounts, isCritical, mergeAlarms } from "./attention.js";
import { drainingNodes } from "./drain.js";
import { allPeers, federationHealth, peerBacklogs } from "./federation.js";
import { at, idOf } from "./integration.js";

const EVERY_MS = 3000;
const BACKLOG_WARNING_MS = 60000;
const OFFLINE_WARNING_MS = 3600000;

// Each check returns { text, kind, problems }; a problem is [text, page, cause, since, alarm]. attention.js names the causes.
const verdict = (text, problems, kind = "bad") => ({ text, problems, kind: problems.length ? kind : "good" });
const isCertificateAlarm = (alarm) => /^(certificate_expiry|device_certificate_expiring)/.test(alarm.name);

async function nodes() {
    const [all, drained] = await Promise.all([get("/nodes"), drainingNodes()]);
    const down = all.filter((node) => node.node_status !== "running");
    const draining = drained.filter((name) => !down.some(({ node }) => node === name));
    const lost = down.filter((node) => !node.planned_stop || all.filter((other) => !other.planned_stop).length < 3);

    return verdict(`${all.length - down.length} of ${all.length} running${draining.length ? `, ${draining.length} draining` : ""}`, [
        ...draining.map((node) => [`Node ${node} is draining, and refuses clients.`, "drain", "drain"]),
        ...lost.map((node) => [`Node ${node.node} is ${node.node_status}.`, "nodes", "nodes"]),
        ...all.filter((node) => node.pending_restart?.length).map((node) => [`Node ${node.node} needs a restart to apply ${node.pending_restart.join(", ")}.`, "nodes", "pending_restart"]),
    ], lost.length || draining.length >= all.length - down.length ? "bad" : "warn");
}

async function quorum() {
    const { quorum: held, groups_without_leader: count } = await get("/cluster/quorum");

    return held ? verdict("held", []) : verdict("lost", [[`${count} Raft groups have no leader. Durable messages wait.`, "nodes", "quorum"]]);
}

async function actionsWithMetrics(verdicts) {
    const [all, { of }] = await Promise.all([getOr([], "/actions"), verdicts]);

    return all.map((action) => ({ ...action, metrics: of("action", idOf(action)).metrics, backlogMs: of("action", idOf(action)).backlog_age_ms ?? 0 }));
}

// For an action that is not connected, the cause is its connector.
async function targetCauses(actions) {
    const down = (await actions.catch(() => [])).filter((action) => !action.enable || action.status !== "connected");
    const causes = new Map(down.map((action) => [idOf(action), action.enable ? `target/${action.type}:${action.connector}` : `disabled/${idOf(action)}`]));

    return (id) => causes.get(id);
}

async function alarms(active, actions) {
    const [{ data: ofNodes, meta }, targetOf] = await Promise.all([active, targetCauses(actions)]);
    const data = mergeAlarms(ofNodes);
    const problems = data.map((alarm) =>
        [`${inControlWords(alarm.message)} (${alarm.name} on ${alarm.node})`, "alarms", causeOfAlarm(alarm, targetOf), new Date(alarm.activate_at).getTime(), alarm]);

    return verdict(data.length ? `${number(meta.hasnext ? meta.count : data.length)} active` : "none", problems, data.some(isCritical) ? "bad" : "warn");
}

async function certificates(active) {
    const count = new Set((await active).data.filter(isCertificateAlarm).map((alarm) => causeOfAlarm(alarm))).size;    // every node has the alarm

    return { text: count ? `${count} near expiry` : "none near expiry", kind: count ? "warn" : "good", problems: [] };
}

async function connectors(actions) {
    const kinds = { connectors: await get("/connectors"), actions: await actions, sources: await get("/sources") };
    const enabled = Object.entries(kinds).flatMap(([kind, parts]) => parts.filter((part) => part.enable).map((part) => ({ kind, ...part })));
    const down = enabled.filter((part) => part.status !== "connected");

    return verdict(down.length ? failureCounts(down) : enabled.length ? "all connected" : "none", down.map((part) =>
        [`The ${part.kind.slice(0, -1)} ${idOf(part)} is ${part.status}${part.status_reason ? `: ${part.status_reason}` : "."}`, `connectors${at(part.kind, idOf(part))}`,
            `target/${part.type}:${part.connector ?? part.name}`]));
}

// Its records wait for the end of their interval on purpose. The action's alarms allow for that.
const aggregates = (action) => action.parameters?.mode === "aggregated";

// One row for each filter, the oldest first. A stream keeps its messages on purpose.
async function storedBacklogs() {
    const rows = (await get("/monitor/backlogs")).filter((row) => !row.filter?.startsWith("$stream/")).sort((a, b) => b.age_s - a.age_s);

    return rows.filter((row, i) => rows.findIndex((other) => other.filter === row.filter) === i);
}

const isLate = (row) => row.age_s * 1000 > (row.connected === false ? OFFLINE_WARNING_MS : BACKLOG_WARNING_MS);

async function backlog(actions, peers) {
    const [all, targetOf, stored, links] = await Promise.all([actions, targetCauses(actions), storedBacklogs(), peers.then(peerBacklogs)]);
    const page = (action) => `connectors${at("actions", idOf(action))}`;
    const waiting = all.filter((action) => action.metrics.queuing > 0).sort((a, b) => b.backlogMs - a.backlogMs);
    const stuck = waiting.filter((action) => action.status !== "connected" || (action.backlogMs > BACKLOG_WARNING_MS && !aggregates(action)));
    const ages = [...waiting.slice(0, 1).map((action) => action.backlogMs), ...stored.slice(0, 1).map((row) => row.age_s * 1000), ...links.ages];
    const known = ages.length > 0 && duration(Math.max(...ages));

    return verdict(links.isUnknown ? (known ? `at least ${known}` : "unknown") : known || "none", [
        ...stored.filter(isLate).slice(0, 5).map((row) => [`Messages of ${row.filter} wait for ${row.clientid ?? "a subscriber"}: ${number(row.messages)}, the oldest for ${duration(row.age_s * 1000)}.`,
            row.clientid ? `clients/${encodeURIComponent(row.clientid)}` : "subscriptions", "stored"]),
        ...stuck.map((a) => [`Backlog of ${idOf(a)}: ${number(a.metrics.queuing)} queued, the oldest for ${duration(a.backlogMs)}.`, page(a), targetOf(idOf(a)) ?? `backlog/${idOf(a)}`]),
        ...all.filter((a) => a.metrics.failed_records > 0).map((a) => [`Dead letters of ${idOf(a)}: ${number(a.metrics.failed_records)}.`, page(a), `dead/${idOf(a)}`]),
    ], "warn");
}

// What no alarm and no other check reports: stopped listeners, rules that lack a table or schema, and clients that are refused.
async function otherFindings(verdicts) {
    const { all } = await verdicts;

    return [...all("rule").filter((r) => isTroubled(r) && !r.cause).map((r) => [`The rule ${r.name} is ${r.state}: ${reasonOf(r)}.`, `rules/${encodeURIComponent(r.name)}`, `rule/${r.name}`]),
        ...all("client").map((c) => [`${c.name}: ${c.reason}.`, `missing-data?${new URLSearchParams({ clientid: c.name })}`, "refused", new Date(c.since).getTime()])];
}

async function listeners(verdicts) {
    const used = (await verdicts).all("listener").filter((l) => l.health !== "off");
    const down = used.filter((l) => l.health === "bad");

    return verdict(`${used.length - down.length} of ${used.length} running`, down.map((l) => [`The listener ${l.name} is ${l.state}${l.node ? ` on ${l.node}` : ""}.`, "listeners", "listeners"]));
}

// Puts the tiles before the element `picture` and the findings after it, so that a new finding does not move the picture.
// Keeps both current, and returns the function that stops it.
export function showHealth(place, picture) {
    const tiles = h("section.health", { "aria-label": "Health" });
    const entries = h("div.health.findings");

    picture.before(tiles);
    picture.after(entries);
    return poll(place, EVERY_MS, async () => {
        const active = get("/alarms", { activated: true, limit: 1000 });
        const [verdicts, peers] = [readVerdicts("rule", "action", "listener", "client"), allPeers()];
        const actions = actionsWithMetrics(verdicts);
        const others = otherFindings(verdicts).catch(() => []);
        // title, page, the check, the route without which the user gets no such tile
        const checks = [["Nodes", "nodes", nodes, "/nodes"], ["Quorum", "nodes", quorum, "/cluster/quorum"], ["Listeners", "listeners", () => listeners(verdicts), "/listeners"],
            ["Oldest backlog", "connectors", () => backlog(actions, peers), "/monitor/backlogs"], ["Alarms", "alarms", () => alarms(active, actions), "/alarms"],
            ["Connectors", "connectors", () => connectors(actions), "/connectors"], ["Certificates", "alarms", () => certificates(active), "/alarms"]].filter((check) => has(`GET ${check[3]}`));
        const unknown = (title, page) => (error) => verdict("unknown", [[`${title}: ${error.message}`, page]], "warn");
        const federation = federationHealth(peers).catch((error) => [["Sites", "sites", unknown("Sites", "sites")(error)]]);
        const results = await Promise.all(checks.map(([title, page, check]) => check().catch(unknown(title, page))));

        await active.catch((error) => { if (error.code === "NO_ANSWER") throw error; });    // one message says so, not each check
        for (const [title, page, result] of await federation) {
            checks.push([title, page]);
            results.push(result);
        }
        // An alarm does not head the entry of a cause that a page shows better.
        const findings = [...results.flatMap((result) => result.problems), ...await others].map(([text, page, cause = text, since, alarm]) => ({ text, page, cause, since, alarm }))
            .sort((a, b) => (a.page === "alarms") - (b.page === "alarms") || b.page.includes("/connectors/") - a.page.includes("/connectors/"));

        update(tiles, h("div.tiles", {}, checks.map(([title, page], i) => h(`a.tile.${results[i].kind}`, { href: `#/${page}` }, h("div.name", {}, title), h("div.status", {}, results[i].text), results[i].note && h("small", {}, results[i].note)))));
        update(entries, attention(findings));
    });
}
