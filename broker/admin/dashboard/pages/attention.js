// attention.js - "Needs attention": the overview's findings, gathered by their cause.
import { inControlWords } from "../controls.js";
import { h, pill, when } from "../dom.js";
import { manualLink, placeOfAlarm } from "../manual.js";

const SHOWN = 8;

// The start of a cause's name, its effect and the next step. The first row that fits counts.
// An alarm that has none of these causes brings its own advice, from alarms.def.
const CAUSES = [
    ["quorum", "Durable messages wait, and settings cannot be changed.", "Start the stopped nodes, or repair the network between them."],
    ["nodes", "The other nodes serve its clients. Losing another may cost the quorum.", "Start the node, or remove it with ctl cluster force-leave."],
    ["drain", "The drain lasts until it is stopped, also after a restart.", "Stop the drain when the maintenance is done."],
    ["pending_restart", "The old values are still in force.", "Restart each of these nodes, one at a time, or undo the change."],
    ["listeners", "Clients cannot connect there.", "Start the listener. If it does not start, its error says why."],
    ["rule/", "Its messages give no result, and are kept as dead letters.", "Create what it lacks, or correct the rule."],
    ["peer/", "Messages for the other side wait on disk until the queue is full.", "Open the site or link for its last error, and restore the line."],
    ["link/", "The link works, but falls behind or will fail.", "Open the site or link for the figures."],
    ["target/", "Records wait on disk until the action's queue is full.", "Restore the server, or correct the connector's settings."],
    ["disabled/", "Its queued records are not sent.", "Enable the action, or delete it."],
    ["backlog/", "Records arrive late, or are dropped when the queue is full.", "Open the action for its last error, and repair or speed up its target."],
    ["stored", "They are dropped when their retention period ends.", "Repair or speed up the subscriber, or end its session."],
    ["dead/rule:", "The rule has failed for these messages. They are kept while the disk has room.", "Correct the rule, and retry them on its page."],
    ["dead/", "The target has refused these records. They are kept.", "Read their reasons, repair the cause, and retry them."],
    ["refused", "The client's messages do not arrive.", "Open the client for the cause, and correct the device or the rule that refuses it."],
];

function rowOf(cause, alarm) {
    const own = alarm && [cause, alarm.effect, inControlWords(alarm.remedy ?? "")];

    return CAUSES.find(([start]) => cause.startsWith(start)) ?? own ?? [cause, undefined, "Open the page for the details."];
}

export const isCritical = (alarm) => alarm.severity === "critical";

// An alarm about the cluster or a site is raised on every node. It becomes one row, whose `node` names them all.
export function mergeAlarms(alarms) {
    const merged = new Map();

    for (const alarm of alarms) {
        const key = /^federation_site/.test(alarm.name) ? alarm.name : `${alarm.name}\n${alarm.message}`;
        const first = merged.get(key);

        merged.set(key, first ? { ...first, node: `${first.node}, ${alarm.node}` } : alarm);
    }
    return [...merged.values()];
}

// Only alarms.def makes a cause critical.
export const kindOf = (findings) => findings.some(({ alarm }) => alarm && isCritical(alarm)) ? "bad" : "warn";

// The cause of an alarm. `targetOf(id)` names the cause if that action or source waits for its server.
export function causeOfAlarm({ name }, targetOf) {
    const [kind, subject] = name.split(/\/(.*)/s);
    const [, part, id] = /^(connector|action|source):(.*)/s.exec(name) ?? [];

    if (part) return part === "connector" ? `target/${id}` : targetOf(id) ?? `target/${id}`;
    if (kind === "action_dead_letters") return `dead/${subject}`;
    if (/^action_(stalled|queue_old|queue_full|dropping)$/.test(kind)) return targetOf(subject) ?? `backlog/${subject}`;
    if (/^federation_(site|link)_down$/.test(kind)) return `peer/${subject}`;
    if (kind === "certificate_expiry" && subject?.startsWith("devices.")) return `device_certificate_expiring/${subject.slice("devices.".length)}`;
    if (kind === "cluster_no_quorum") return "quorum";
    return kind === "cluster_node_down" ? "nodes" : name;
}

// An action or source counts only if its connector is up: otherwise it fails with that.
export function failureCounts(down) {
    const isDown = (part) => down.some(({ kind, type, name }) => kind === "connectors" && type === part.type && name === part.connector);
    const own = down.filter((part) => !isDown(part));

    return ["connectors", "actions", "sources"].flatMap((kind) => {
        const count = own.filter((part) => part.kind === kind).length;

        if (count === 0) return [];
        return kind === "connectors" ? `${count} not connected` : `${count} ${count === 1 ? kind.slice(0, -1) : kind} failing`;
    }).join(", ");
}

function entry(cause, [first, ...others]) {
    const alarms = [first, ...others].map((finding) => finding.alarm).filter(Boolean);
    const kind = kindOf([first, ...others]);
    const [, effect, next] = rowOf(cause, alarms.find((alarm) => alarm.name === cause) ?? alarms[0]);
    const times = [first, ...others].map((finding) => finding.since).filter(Boolean);
    const link = (finding) => h("a", { href: `#/${finding.page}` }, finding.text);

    return { kind, element: h("li", {}, h("div", {}, pill(kind === "bad" ? "critical" : "warning", kind), " ", link(first)),
        h("div.advice", {}, times.length > 0 && `Since ${when(Math.min(...times))}. `, effect, " ", h("b", {}, "Next: "), next, alarms.length > 0 && [" ", manualLink(placeOfAlarm(alarms[0].name))]),
        others.map((finding) => h("div.related", {}, link(finding)))) };
}

// A lost quorum comes first. Stopped nodes are listed below it, because their own advice assumes a quorum.
export function byCause(findings) {
    const lost = findings.filter((finding) => finding.cause === "quorum");
    const causes = new Map(lost.length ? [["quorum", lost]] : []);

    for (const finding of findings.filter((other) => !lost.includes(other))) {
        const cause = lost.length && finding.cause === "nodes" ? "quorum" : finding.cause;

        causes.set(cause, [...causes.get(cause) ?? [], finding]);
    }
    return [...causes];
}

// A finding is { cause, text, page, since, alarm }. The first of each cause heads its entry.
export function attention(findings) {
    const entries = byCause(findings).map(([cause, all]) => entry(cause, all)).sort((a, b) => (a.kind !== "bad") - (b.kind !== "bad"));

    if (entries.length === 0) return h("p.done", {}, "No problems found.");
    return h("div.card", {}, h("h2", {}, "Needs attention"), h("ul.attention", {}, entries.slice(0, SHOWN).map((e) => e.element)),
        entries.length > SHOWN && h("a", { href: "#/alarms" }, `${entries.length - SHOWN} more`));
}
