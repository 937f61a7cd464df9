// federation.js - the state and the queues of sites and links, for the overview and the page Sites.
import { get, getOr } from "../api.js";
import { card, duration, facts, h, number, pill, table, when } from "../dom.js";
import { peerRate, perSecond } from "../rates.js";
import { reasonOf, statePill, withVerdicts } from "../verdicts.js";

const BACKLOG_WARNING_MS = 300000;
const CERTIFICATE_WARNING_MS = 30 * 86400000;
const DISK_WARNING = 0.1;
const DIRECTIONS = { up: "Up: from the site", down: "Down: to the site" };
const NOUNS = { sites: "Site", links: "Link" };
const REASONS = {
    queue_full: "queue full", max_age: "too old", superseded: "replaced by a newer value", expired: "expired", not_authorized: "outside the grant",
    refused: "refused", too_large: "too large", lost: "lost with a disk", new_incarnation: "a disk was replaced or restored",
};

export function size(bytes) {
    const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));

    return `${number(bytes / 1024 ** power)}\u00a0${["B", "KB", "MB", "GB", "TB"][power]}`;
}

export const pageOf = (kind, peer) => `sites/${kind}/${encodeURIComponent(peer.name)}`;
const state = (peer) => statePill(peer.verdict);
const lastSeen = (peer) => peer.last_seen_ms ? `${duration(peer.last_seen_age_ms)} ago` : "never";
const oldest = (queue) => queue.backlog_messages && !queue.backlog_unknown ? duration(queue.oldest_age_ms) : undefined;
const backlog = (queue) => queue.backlog_unknown ? "unknown" : queue.backlog_messages ? `${number(queue.backlog_messages)} (${size(queue.backlog_bytes)})` : "0";
const isDiskLow = (peer) => peer.disk_free_bytes < peer.disk_total_bytes * DISK_WARNING;
const expiresSoon = (peer) => peer.cert_expires_ms > 0 && peer.cert_expires_ms < Date.now() + CERTIFICATE_WARNING_MS;
export const isInService = (peer) => (peer.status ?? "active") === "active";    // not invited, suspended or retired
export const isManaged = (site) => Boolean(site.functions?.includes("health"));    // it reports its clients, alarms, devices and warnings
const marked = (text, isWrong) => isWrong ? pill(text, "warn") : text;

// What an operator should act on, as sentences.
function problemsOf(kind, peer) {
    const who = `${NOUNS[kind]} ${peer.name}`;
    const queues = Object.keys(DIRECTIONS).map((name) => [name, peer[name]]);

    return !isInService(peer) ? [] : [
        peer.state !== "connected" && `${who} is ${peer.state === "unknown" ? "silent" : peer.state}, last seen ${lastSeen(peer)}${peer.reason ? `: ${peer.reason}` : "."}`,
        ...queues.map(([name, queue]) => !queue.backlog_unknown && queue.oldest_age_ms > BACKLOG_WARNING_MS &&
            `${who}: ${number(queue.backlog_messages)} messages wait to go ${name}, the oldest for ${oldest(queue)}.`),
        isDiskLow(peer) && `${who} has only ${size(peer.disk_free_bytes)} of disk left.`,
        expiresSoon(peer) && `${who}: the certificate is valid until ${when(peer.cert_expires_ms)}.`,
    ].filter(Boolean);
}

export async function allPeers() {
    const [sites, links] = await Promise.all([getOr([], "/federation/sites"), getOr([], "/federation/links")]);

    return Object.entries({ sites, links }).filter(([, peers]) => peers.length);
}

// The ages of the oldest message of each queue, and whether a queue at the other end of a broken link may hold older ones.
export function peerBacklogs(kinds) {
    const queues = kinds.flatMap(([, peers]) => peers.filter(isInService)).flatMap((peer) => [peer.up, peer.down]);

    return { ages: queues.filter(oldest).map((queue) => queue.oldest_age_ms), isUnknown: queues.some((queue) => queue.backlog_unknown) };
}

// All sites or links, or the one of this name, each with its `verdict`.
export const readPeers = (kind, name) => withVerdicts(kind.slice(0, -1), name ? get(`/federation/${kind}/${encodeURIComponent(name)}`).then((peer) => [peer]) : get(`/federation/${kind}`));

export const isDirect = (row) => row.site === "$direct";

// The earliest time up to which these sites and the direct publishers are complete, here and at the target of every action.
async function completeUntil(sites) {
    const rows = (await get("/federation/completeness").catch(() => [])).filter((row) => isDirect(row) || sites.some((site) => site.name === row.site));
    const parts = rows.flatMap((row) => [row, ...row.actions.filter((action) => action.recorded !== false)]);
    const unknown = parts.find((part) => !part.complete_until_ms);

    if (unknown) return `Complete until: unknown for ${unknown.id ?? unknown.site}`;
    return parts.length ? `Complete until ${when(Math.min(...parts.map((part) => part.complete_until_ms)))}` : "Complete until: unknown";
}

// The overview's tiles, as [title, page, result]. There are none without federation.
export async function federationHealth(kinds) {
    return Promise.all((await kinds).map(async ([kind, all]) => {
        const peers = all.filter(isInService);
        const connected = peers.filter((peer) => peer.state === "connected").length;
        const suspended = all.filter((peer) => peer.status === "suspended").length;
        const note = kind === "sites" && peers.length > 0 && await completeUntil(peers);
        const problems = peers.flatMap((peer) => problemsOf(kind, peer).map((text) => [text, pageOf(kind, peer), `${peer.state === "connected" ? "link" : "peer"}/${peer.name}`]));

        return [`${NOUNS[kind]}s`, "sites",
            { text: `${connected} of ${peers.length} connected${suspended ? `, ${suspended} suspended` : ""}`, note, problems, kind: connected < peers.length ? "bad" : problems.length ? "warn" : "good" }];
    }));
}

// `more` has further columns.
export function peerTable(kind, peers, more = []) {
    const urgency = (peer) => (isInService(peer) && peer.state !== "connected") * 2 + (problemsOf(kind, peer).length > 0);

    return card(`${NOUNS[kind]}s`, table([
        [NOUNS[kind], (p) => [h("a", { href: `#/${pageOf(kind, p)}` }, p.name), p.labels?.length > 0 && h("div.details", {}, p.labels.join(", "))]],
        ["State", state],
        ["Last seen", (p) => [lastSeen(p), p.state !== "connected" && p.reason && h("div.details", {}, p.reason)]],
        ["Backlog up", (p) => [backlog(p.up), oldest(p.up) && h("div.details", {}, "for ", marked(oldest(p.up), p.up.oldest_age_ms > BACKLOG_WARNING_MS))], "number"],
        ["Drain rate", (p) => perSecond(peerRate(kind, p, "up")), "number"],
        ["Backlog down", (p) => backlog(p.down), "number"],
        ["Gaps", (p) => marked(number(p.up.gaps + p.down.gaps), p.up.gaps + p.down.gaps > 0), "number"],
        ...more,
        ["Version", (p) => p.version ? [p.version, p.bundle?.version && h("div.details", {}, `bundle ${p.bundle.version}`)].filter(Boolean) : undefined],
        ["Warnings", (p) => isDiskLow(p) || expiresSoon(p) ? [isDiskLow(p) && pill("disk", "warn"), " ", expiresSoon(p) && pill("certificate", "warn")] : undefined],
    ], [...peers].sort((a, b) => urgency(b) - urgency(a)), "There is no site yet."));
}

const topics = (filters) => filters.length ? filters.join(", ") : "none";

function directionCard(title, kind, peer, direction) {
    const queue = peer[direction];
    const dropped = Object.entries(queue.dropped).filter(([, count]) => count > 0);

    return card(title, facts([
        ["Topics of the link", topics(peer.filters[direction])],
        ["Granted", peer.grants ? topics(peer.grants[direction]) : null],
        ["Delivered", number(queue.messages)],
        ["Drain rate", perSecond(peerRate(kind, peer, direction))],
        ["Compression", queue.wire_bytes ? `${size(queue.raw_bytes)} to ${size(queue.wire_bytes)}` : null],
        ["Publishes rejected", number(queue.rejected)],
        ["Gaps", number(queue.gaps)],
        ...dropped.map(([reason, count]) => [`Dropped: ${REASONS[reason] ?? reason}`, number(count)]),
    ]), table([
        ["Priority", ([name]) => name],
        ["Backlog", ([, q]) => backlog(q), "number"],
        ["Oldest", ([, q]) => oldest(q), "number"],
        ["Limit", ([, q]) => q.max_bytes > 0 ? size(q.max_bytes) : undefined, "number"],
    ], Object.entries(queue.priorities).map(([name, q]) => [name, { ...q, backlog_unknown: queue.backlog_unknown }]), "No queues."));
}

// `more` has further facts, and `actions` the buttons below them.
export function peerSummary(kind, peer, more = [], actions = "") {
    const problems = problemsOf(kind, peer);

    return [problems.length > 0 && card("Needs attention", problems.map((text) => h("div", {}, text))),
        card("", facts([
            ["State", state(peer)],
            ["Cause", peer.state === "connected" ? reasonOf(peer.verdict) : null],
            ["Since", when(peer.since_ms)],
            ["Last seen", lastSeen(peer)],
            ["Last error", peer.reason || null],
            ["Address", peer.address || null],
            ["Node", peer.node || null],
            ["Round trip", `${number(peer.rtt_ms)} ms`],
            ["Connections made", number(peer.connects)],
            ["Version", peer.version || null],
            ["Disk free", peer.disk_total_bytes ? `${size(peer.disk_free_bytes)} of ${size(peer.disk_total_bytes)}` : null],
            ["Certificate until", peer.cert_expires_ms ? when(peer.cert_expires_ms) : null],
            ["Disk replacements", number(peer.incarnation_changes)],
            ["Duplicates refused", number(peer.duplicates_refused)],
            ...more,
        ]), actions)];
}

export const peerQueues = (kind, peer) => h("div.charts", {}, Object.entries(DIRECTIONS).map(([key, title]) => directionCard(title, kind, peer, key)));

// `row` is the site's part of GET /federation/completeness.
export function completenessCard(row) {
    const ofActions = row.actions.flatMap(({ id, known_gaps: gaps }) => gaps.slice(row.known_gaps.length).map((gap) => ({ ...gap, id })));
    const since = (part) => Math.max(part.complete_from_ms ?? 0, part.recorded_from_ms ?? 0);
    const count = (key) => (part) => part.id ? marked(number(part[key]), part[key] > 0) : undefined;

    return card(isDirect(row) ? "Direct publishers" : "Complete until", table([
        ["Arrived at", (part) => part.id ? `the target of ${part.id}` : "this broker"],
        ["Complete until", (part) => part.complete_until_ms ? when(part.complete_until_ms) : [pill("unknown", "warn"), h("div.details", {}, part.reason)]],
        ["Since", (part) => since(part) ? when(since(part)) : undefined],
        ["Dropped", count("dropped"), "number"],
        ["Dead letters", count("dead_letters"), "number"],
        ["Rule failures", count("rule_failures"), "number"],
    ], [row, ...row.actions]), table([
        ["Gap from", (gap) => gap.from_ms ? when(gap.from_ms) : "the beginning"],
        ["To", (gap) => when(gap.to_ms)],
        ["Reasons", (gap) => (gap.id ? `${gap.id}: ` : "") + gap.reasons.map((reason) => REASONS[reason] ?? reason.replaceAll("_", " ")).join(", ")],
        ["Accepted", (gap) => gap.accepted_at && [`by ${gap.accepted_by}`, h("div.details", {}, gap.note)]],
    ], [...row.known_gaps, ...ofActions], "No known gaps."));
}
