// clients.js - find a client, see its session, and trace, disconnect, kick or ban it.
import { api, get, has, mayChange, session, severalNodes } from "../api.js";
import { button, card, choice, createLink, crumbs, destroyButton, duration, facts, field, h, number, payloadText, pill, problem, submit, table, values, when } from "../dom.js";

export const link = (clientid) => h("a", { href: `#/clients/${encodeURIComponent(clientid)}` }, clientid || "(empty)");

const state = (c) => c.connected ? pill("connected", "good") : pill("disconnected", "warn");

const ROWS_PER_PAGE = 50;
const ROWS_PER_REQUEST = 1000;    // a longer page lacks the backlogs of offline sessions
const MOST_SORTED = 10000;

const since = (c) => c.connected ? c.connected_at : c.disconnected_at;
const collator = new Intl.Collator(undefined, { numeric: true });
const byText = (key) => (a, b) => collator.compare(a[key] ?? "", b[key] ?? "");
const largestFirst = (valueOf) => (a, b) => (valueOf(b) || 0) - (valueOf(a) || 0);
const ORDERS = new Map([
    ["client ID", byText("clientid")],
    ["user", byText("username")],
    ["address", byText("ip_address")],
    ["most subscriptions", largestFirst((c) => c.subscriptions_cnt)],
    ["most queued", largestFirst((c) => c.mqueue_len)],
    ["most dropped", largestFirst((c) => c.mqueue_dropped)],
    ["newest", largestFirst((c) => Date.parse(since(c)))],
    ["oldest", largestFirst((c) => -Date.parse(since(c)))],
]);

// One page of the list. The API does not sort, so a sorted page is cut from all clients that match.
export async function clientPage({ sort, ...query }) {
    if (!ORDERS.has(sort)) return get("/clients", { limit: ROWS_PER_PAGE, ...query });
    const clients = new Map();
    const page = Number(query.page) || 1;
    const end = page * ROWS_PER_PAGE;
    let isPartial = true;

    for (let n = 1; isPartial && n <= MOST_SORTED / ROWS_PER_REQUEST; n++) {
        const { data, meta } = await get("/clients", { ...query, limit: ROWS_PER_REQUEST, page: n });

        data.forEach((c) => clients.set(c.clientid, c));
        isPartial = meta.hasnext;
    }
    const data = [...clients.values()].sort(ORDERS.get(sort)).slice(end - ROWS_PER_PAGE, end);

    return { data, isPartial, meta: { page, count: clients.size, hasnext: end < clients.size } };
}

// The query in the address is the form: a page can be sent to a colleague.
function filters(query, nodes) {
    const input = (name, more = {}) => h("input", { name, value: query[name], ...more });
    const filter = (name, ...options) => h("select", { name }, h("option", { value: "" }, "any"),
        options.map((o) => h("option", { selected: query[name] === o }, o)));
    const form = h("form.bar", {},
        field("Client ID contains", input("like_clientid", { type: "search", autofocus: true })),
        field("User name contains", input("like_username", { type: "search" })),
        field("Address", input("ip_address")),
        field("Status", filter("conn_state", "connected", "disconnected")),
        field("MQTT", filter("proto_ver", "3", "4", "5")),
        nodes.length > 0 && field("Node", filter("node", ...nodes)),
        field("Sort by", filter("sort", ...ORDERS.keys())),
        h("button.main", {}, "Search"));

    form.addEventListener("submit", (event) => {
        event.preventDefault();
        location.hash = `#/clients?${new URLSearchParams(values(form))}`;
    });
    return form;
}

export function pages(path, query, { page, hasnext, count }) {
    const to = (n) => () => { location.hash = `#/${path}?${new URLSearchParams({ ...query, page: n })}`; };

    return h("div.bar.middle", {}, h("button", { disabled: page <= 1, onclick: to(page - 1) }, "Previous"),
        h("span", {}, `Page ${page}${count === undefined ? "" : `, ${number(count)} in total`}`),
        h("button", { disabled: !hasnext, onclick: to(page + 1) }, "Next"));
}

async function list(place, query) {
    const nodes = await severalNodes();

    place.append(filters(query, nodes));
    const { data, meta, isPartial } = await clientPage(query);

    if (isPartial) place.append(h("p", {}, `Only the first ${number(MOST_SORTED)} clients are sorted and listed. Narrow the search.`));
    place.append(h("section.card", {}, table([
        ["Client", (c) => link(c.clientid)],
        ["Status", state],
        ["User", (c) => c.username],
        ["Address", (c) => c.ip_address && `${c.ip_address}:${c.port}`],
        ["Listener", (c) => c.listener],
        ...(nodes.length > 0 ? [["Node", (c) => c.node]] : []),
        ["Subscriptions", (c) => number(c.subscriptions_cnt), "number"],
        ["Queued", (c) => number(c.mqueue_len), "number"],
        ["Dropped", (c) => number(c.mqueue_dropped), "number"],
        ["Since", (c) => when(since(c))],
    ], data, "No clients found."), pages("clients", query, meta)));
}

// read() returns { data, note }; payloads are in Base64.
async function messages(title, read) {
    try {
        const { data, note } = await read();

        return card(title, note && h("p", {}, note), data && table([
            ["Topic", (m) => m.topic], ["QoS", (m) => m.qos, "number"], ["Payload", (m) => h("code", {}, payloadText(m.payload, m.payload_bytes).slice(0, 1024))],
        ], data, "None."));
    } catch (error) {
        return card(title, problem(error));
    }
}

async function queue(client, path) {
    const { data } = await get(`${path}/mqueue_messages`, { limit: 50 });

    return { data, note: data.length > 0 && `Queued: ${number(client.mqueue_len)}.${client.mqueue_len > data.length ? ` The first ${data.length} are shown.` : ""}` };
}

function subscribing(place, path) {
    const form = h("form.bar", {},
        field("Topic filter", h("input", { name: "topic", required: true })),
        field("QoS", choice("qos", ["0", "1", "2"])),
        h("button", {}, "Subscribe"));

    submit(place, form, ({ topic, qos }) => api("POST", `${path}/subscribe`, { topic, qos: Number(qos) }));
    return form;
}

function sessionFacts(c) {
    const yesNo = (value) => value ? "yes" : "no";
    const traffic = (count, bytes) => count === undefined ? undefined : `${number(count)} messages, ${number(bytes)} bytes`;

    return facts([
        ["User name", c.username], ["Node", c.node], ["Address", c.ip_address && `${c.ip_address}:${c.port}`], ["Listener", c.listener],
        ["Protocol", `MQTT ${{ 3: "3.1", 4: "3.1.1", 5: "5.0" }[c.proto_ver]}`], ["Keep alive", c.keepalive === undefined ? undefined : `${c.keepalive} s`],
        [c.connected ? "Connected at" : "Disconnected at", when(c.connected ? c.connected_at : c.disconnected_at)], ["Session created at", when(c.created_at)],
        ["Clean start", yesNo(c.clean_start)], ["Session expiry", c.expiry_interval === 0xFFFFFFFF ? "never" : duration(c.expiry_interval * 1000)], ["Durable", yesNo(c.durable)],
        ["Mountpoint", c.mountpoint || undefined], ["In flight", `${number(c.inflight_cnt)} of ${number(c.inflight_max)}`],
        ["Queued", c.durable || !c.mqueue_max ? number(c.mqueue_len) : `${number(c.mqueue_len)} of ${number(c.mqueue_max)}`], ["Dropped", number(c.mqueue_dropped)],
        ["Received", traffic(c.recv_msg, c.recv_oct)], ["Sent", traffic(c.send_msg, c.send_oct)],
        ...Object.entries(c.client_attrs ?? {}).map(([name, value]) => [`Attribute ${name}`, value]),
    ]);
}

async function tlsCard(path) {
    const tls = await get(`${path}/tls`).catch((error) => ({ error }));

    return card("TLS and certificate", tls.error ? problem(tls.error) : Object.keys(tls).length === 0 ? h("p.empty", {}, "This connection does not use TLS.") : facts([
        ["TLS version", tls.version], ["Cipher", tls.cipher], ["Server name (SNI)", tls.sni], ["Subject", tls.subject ?? tls.common_name ?? "No client certificate"], ["Issuer", tls.issuer],
        ["Alternative names", tls.alternative_names?.map(({ type, name }) => h("div", {}, `${type === "email" ? type : type.toUpperCase()}: ${name}`))],
        ["Expires", tls.expires_at && when(tls.expires_at)], ["Serial number", tls.serial], ["SHA-256 fingerprint", tls.fingerprint],
    ]));
}

const traceLink = (clientid) => has("POST /trace") && createLink(`traces?${new URLSearchParams({ clientid })}`, "Trace");
const BAN_SECONDS = { "for 10 minutes": 600, "for 1 hour": 3600, "for 1 day": 86400, "for 1 week": 604800, forever: Infinity };

// The request is made when the button is pressed, so the ban counts from then.
function banButton(place, clientid) {
    const length = choice("length", Object.keys(BAN_SECONDS), "forever");
    const until = () => length.value === "forever" ? "infinity" : Math.round(Date.now() / 1000) + BAN_SECONDS[length.value];
    const body = { toJSON: () => ({ as: "clientid", who: clientid, by: session.user, until: until() }) };

    length.ariaLabel = "Length of the ban";
    return mayChange() && has("POST /banned") && h("span", {}, destroyButton(place, "Ban", `Ban the client ID "${clientid}"?`, "POST", "/banned", { body, next: "banned" }), " ", length);
}

// A client without a session is gone once it disconnects, and may still have to be banned or traced.
function goneClient(place, clientid) {
    place.append(crumbs("clients", "Clients", clientid), card("", h("p", {}, "This client is not connected, and has no session."), h("div.bar.middle", {},
        h("a", { href: `#/missing-data?${new URLSearchParams({ clientid })}` }, "Find out why"), traceLink(clientid), banButton(place, clientid))));
}

function controls(place, { clientid, connected }, path) {
    return [
        traceLink(clientid),
        connected && destroyButton(place, "Disconnect", `Disconnect "${clientid}"? It can connect again.`, "POST", `${path}/disconnect`, { next: "clients", kind: "" }),
        destroyButton(place, "Kick", `Kick "${clientid}"? It can connect again.`, "DELETE", path, { next: "clients" }),
        banButton(place, clientid),
    ];
}

export const endSuspended = (place, text, selection, which) => button(place, text, () => api("DELETE", `/subscriptions/suspended?${new URLSearchParams(selection)}`),
    { kind: "danger", sure: `End all suspended subscriptions ${which}? Their messages are deleted, and they do not resume when access returns. No client is disconnected.` });

async function one(place, clientid) {
    const path = `/clients/${encodeURIComponent(clientid)}`;
    const [client, subscriptions] = await Promise.all([get(path), get(`${path}/subscriptions`)]).catch((error) => {
        if (error.status !== 404) throw error;
        return [];
    });

    if (!client) return goneClient(place, clientid);
    const leave = (s) => destroyButton(place, "Unsubscribe", `Unsubscribe "${clientid}" from ${s.topic}? The client is not told.`, "POST", `${path}/unsubscribe`,
        { body: { topic: s.topic }, kind: "" });
    const side = h("div", {}, card("Subscriptions", table([["Topic filter", (s) => s.topic + (s.suspended ? " (suspended: access denied)" : "")], ["QoS", (s) => s.qos, "number"], ["", leave]], subscriptions, "None."),
        subscriptions.some((s) => s.suspended) && h("p", {}, endSuspended(place, "End suspended subscriptions", { clientid }, `of "${clientid}"`)),
        subscribing(place, path)));

    place.append(h("div.bar.middle", {}, h("div.grow", {}, crumbs("clients", "Clients", clientid)), state(client), controls(place, client, path)),
        h("div.columns", {}, card("Session", sessionFacts(client), h("details", {}, h("summary", {}, "All fields"), h("pre", {}, JSON.stringify(client, null, 2)))), side));
    if (client.connected) side.prepend(await tlsCard(path));
    place.append(await messages("In-flight messages", () => get(`${path}/inflight_messages`, { limit: 50 })));
    place.append(await messages("Message queue", () => queue(client, path)));
    return undefined;
}

const show = (place, [clientid], query) => clientid === undefined ? list(place, query) : one(place, clientid);

export default { clients: show };
