// admit.js - admits, lists and removes clients, and the overview's first step while nobody can connect.
import { api, get, has, mayChange } from "../api.js";
import { act, announce, button, card, facts, field, h, pill, table, values } from "../dom.js";
import { uploadedPem } from "../fields.js";

const FILES = [["client_ca", "CA of the clients"], ["certificate", "Certificate of the broker"], ["private_key", "Private key of the broker"]];
const ACCESS = { all: "Publish and subscribe", publish: "Only publish", subscribe: "Only subscribe" };
// Valid topic filters that are usually typing errors.
const TOPIC_DOUBTS = [[/\/$/, "A filter that ends with / matches one topic. End it with /# for all below."], [/\*/, "* is no wildcard in MQTT. Use + for one level, or # for the rest."],
    [/,|^\s|\s$/, "This is one filter, with its commas and spaces. Add further topics afterwards, with Edit."]];

// A device cannot connect to a wildcard address.
const addressOf = (bind) => String(bind).replace(/^(?:\[::\]:|0\.0\.0\.0:|:)?(\d+)$/, "The broker's host name, port $1");
const pathOf = (client) => `/admit/${encodeURIComponent(client.name)}`;

function result(client) {
    return card(`${client.name} is admitted`,
        facts([["Address", client.bind && addressOf(client.bind)], ["User name", client.password && client.name], ["Password", client.password && h("code", {}, client.password)],
            ["Common name of its certificate", !client.password && client.name], ["Topics", client.topics.join(", ")], ["Role", client.role]].filter(([, value]) => value)),
        client.password && h("p", {}, "The password is shown only now."),
        client.notes?.map((text) => h("p", {}, text)),
        client.warnings?.map((text) => h("p", {}, pill("warning", "warn"), " ", text)),
        h("p", {}, "Connect the client, and find it under ", h("a", { href: "#/clients" }, "Clients"), "."));
}

// Only the first client with a certificate needs files, and only the CA if the broker serves TLS already.
function certificateFields(listeners) {
    const running = listeners.filter((l) => l.running && ["ssl:default", "ssl:certificates"].includes(l.id));
    const ready = running.find((l) => l.ssl_options.verify === "verify_peer" && String(l.enable_authn) === "false");

    if (ready) return [h("p", {}, `It connects to the listener ${ready.id}, with a certificate from that listener's CA.`)];
    const advice = running.some(({ ssl_options: tls }) => tls.managed_certs || tls.password)
        ? "Give all three PEM files: it cannot share a managed certificate or an encrypted key with the present listener."
        : "Give the CA as a PEM file; the broker's present certificate is used unless you give another.";

    return [h("p", {}, running.length ? `Certificates get a listener of their own. ${advice}` : "These three PEM files open the TLS listener."),
    ...FILES.map(([key, label]) => field(label, h("input", { type: "file", "data-key": key }))),
    field("Port", h("input", { name: "port", type: "number", min: 1, max: 65535, placeholder: running.length ? "The TLS port plus 1" : "8883" }))];
}

const ACTIONS = { all: "publish and subscribe", publish: "publish", subscribe: "subscribe" };

// The first line that matches decides. One that is not from the client's own role says where it is from.
function rightsOf({ rights, role }) {
    const line = ({ permission, action, topic, from, only }) => h("div", {},
        permission === "allow" ? ACCESS[action] : [pill(permission === "deny" ? "denied" : "a server decides", permission === "deny" ? "bad" : "soft"), ` ${ACTIONS[action]}`],
        " ", h("code", {}, topic), only && `, only ${only}`, from !== `role ${role}` && ` (${from})`);

    return rights.length ? rights.map(line) : "None";
}

function clientTable(place, clients) {
    const renew = (client) => act(place, async () => {
        if (confirm(`Replace the password of ${client.name}?`)) announce(result(await api("PUT", pathOf(client), { new_password: true })));
    });

    return card("Admitted clients", table([
        ["Client", (c) => c.name], ["Login", (c) => c.by], ["Rights", rightsOf],
        ["", (c) => [h("a", { href: `#/roles/${encodeURIComponent(c.role)}` }, "Edit"), " ", c.by === "password" && h("button", { type: "button", onclick: renew(c) }, "New password"), " ",
            button(place, "Remove", () => api("DELETE", pathOf(c)), { kind: "danger",
                sure: `Remove ${c.name}? ${c.by === "password" ? "It can no longer log in." : "It loses its topics, but can connect until its certificate is revoked."}` })]],
    ], clients, "No client has been admitted."));
}

async function show(place) {
    const by = h("select", { name: "by" }, h("option", { value: "password" }, "Password"), h("option", { value: "certificate" }, "Certificate"));
    const [files, list] = [h("div", { hidden: true }), h("div")];
    const form = h("form.card.narrow", {},
        field("Name", h("input", { name: "name", required: true, pattern: "[0-9A-Za-z_.:@\\-]{1,64}", placeholder: "plc7" })),
        field("Topics that it may use", h("input", { name: "topic", placeholder: "plant/NAME/#" })),
        field("Access", h("select", { name: "access" }, Object.entries(ACCESS).map(([value, title]) => h("option", { value }, title)))),
        field("Login", by), files, h("button.main", {}, "Admit"));

    async function refresh() {
        const [clients, listeners] = await Promise.all([get("/admit"), get("/listeners")]);

        files.replaceChildren(...certificateFields(listeners));
        list.replaceChildren(clientTable(place, clients));
    }

    by.addEventListener("change", () => { files.hidden = by.value !== "certificate"; });
    form.addEventListener("submit", act(place, async () => {
        const { port, ...body } = values(form);
        const doubt = TOPIC_DOUBTS.find(([pattern]) => pattern.test(body.topic ?? ""));

        if (doubt && !confirm(`${doubt[1]} Admit the client with "${body.topic}" all the same?`)) return;
        for (const input of files.querySelectorAll("[data-key]")) {
            if (!files.hidden && input.files.length) body[input.dataset.key] = await uploadedPem(input.files[0]);
        }
        announce(result(await api("POST", "/admit", { ...body, ...port && { port: Number(port) } })));
        form.reset();
        files.hidden = true;
        await refresh();
    }));
    await refresh();
    place.append(form, list);
}

// A card for a broker that has neither a way to log in nor a session; otherwise nothing.
export async function firstStep() {
    if (!mayChange() || !has("POST /admit")) return "";
    const [chain, now, roles] = await Promise.all([get("/authentication"), get("/monitor_current"), get("/configs/authorization").then((a) => a.roles ?? {})]);

    if (chain.length || now.connections || Object.keys(roles).length) return "";
    return card("First step", h("p", {}, "No client has been admitted yet."), h("a.button.main", { href: "#/admit" }, "Admit a first client"));
}

export default { admit: show };
