// publish.js - a client in the page, over the node's WebSocket listener.
import { get, has } from "../api.js";
import { act, choice, field, h, pill, values } from "../dom.js";
import { MqttClient } from "../mqtt.js";

const MOST = 500;

async function address() {
    const secure = location.protocol === "https:";
    const listeners = has("GET /listeners") ? await get("/listeners") : [];
    const found = listeners.find((l) => l.type === (secure ? "wss" : "ws") && l.enable);
    const port = found ? String(found.bind).split(":").pop() : secure ? 8084 : 8083;

    return `${secure ? "wss" : "ws"}://${location.hostname}:${port}/mqtt`;
}

const qos = () => choice("qos", ["0", "1", "2"]);

async function show(place) {
    let client;
    const state = h("span", {}, pill("not connected"));
    const published = h("span", { role: "status" });
    const log = h("ul.log", { "aria-live": "polite", "aria-label": "Received messages", tabindex: 0 });
    const entry = (...what) => {
        log.prepend(h("li", {}, h("small", {}, new Date().toLocaleTimeString(), " "), ...what));
        while (log.children.length > MOST) log.lastChild.remove();
    };
    const connected = () => {
        if (!client || client.ended) throw new Error("Connect first.");
        return client;
    };
    const connecting = h("form.bar", {},
        field("Address", h("input", { name: "url", value: await address(), size: 24, required: true })),
        field("Client ID", h("input", { name: "clientid", value: `dashboard-${Math.random().toString(36).slice(2, 8)}`, required: true })),
        field("User name", h("input", { name: "username", autocomplete: "off" })),
        field("Password", h("input", { name: "password", type: "password", autocomplete: "off" })),
        h("button.main", {}, "Connect"), h("button", { type: "button", onclick: () => client?.close() }, "Disconnect"), state);
    const subscribing = h("form.bar", {}, field("Topic filter", h("input", { name: "filter", value: "#", required: true })), field("QoS", qos()), h("button", {}, "Subscribe"));
    const publishing = h("form", {},
        h("div.bar", {}, field("Topic", h("input", { name: "topic", value: "hello/world", required: true })), field("QoS", qos()),
            h("label.check", {}, h("input", { type: "checkbox", name: "retain" }), "Retain")),
        field("Payload", h("textarea", { name: "payload", rows: 4 }, "it runs")), h("p", {}, h("button.main", {}, "Publish"), " ", published));

    connecting.addEventListener("submit", act(place, () => {
        const { url, ...who } = values(connecting);

        client?.close();
        client = new MqttClient(url, who, {
            open: () => state.replaceChildren(pill("connected", "good")),
            close: (reason) => { state.replaceChildren(pill("not connected", "bad")); entry(reason); },
            acknowledged: () => { published.textContent = `The broker acknowledged it at ${new Date().toLocaleTimeString()}. MQTT 3.1.1 does so also for a topic that is denied.`; },
            refused: (reason) => entry(reason),
            message: (topic, payload, q, retain) => entry(h("span.topic", {}, topic), ` QoS ${q}${retain ? ", retained" : ""}`, h("div.mono", {}, payload)),
        });
    }));
    subscribing.addEventListener("submit", act(place, () => {
        const form = values(subscribing);

        connected().subscribe(form.filter, Number(form.qos));
    }));
    publishing.addEventListener("submit", act(place, () => {
        const form = values(publishing);

        connected().publish(form.topic, form.payload ?? "", Number(form.qos), form.retain === "on");
        published.textContent = `Sent at ${new Date().toLocaleTimeString()}. ${form.qos === "0" ? "QoS 0 has no acknowledgement." : "Waiting for the acknowledgement."}`;
    }));
    place.append(h("section.card", {}, connecting), h("div.columns", {},
        h("section.card", {}, h("h2", {}, "Publish"), publishing),
        h("section.card", {}, h("h2", {}, "Received"), subscribing, log)));
    return () => client?.close();
}

export default { client: show };
