// missing-data.js - shows the broker's diagnosis of where the messages of a client, topic or device stop.
import { get } from "../api.js";
import { card, field, goTo, h, number, pill, table, values, when } from "../dom.js";
import { refusalTable } from "./refusals.js";

const STATES = { passes: ["passes", "good"], check: ["check", "warn"], stops: ["stops here", "bad"], unknown: ["unknown", "soft"], not_involved: ["not involved", "soft"] };

const stepLine = ({ state, text, page, last_seen: seen }) =>
    h("p", {}, pill(...STATES[state]), " ", page ? h("a", { href: `#/${page}` }, text) : text, seen && h("small", {}, ` Last seen ${when(seen)}.`));

const figure = (count, note) => [number(count), note && h("div.details", {}, note)];

const receiverTable = (receivers) => table([
    ["Receiver", (r) => [h("div", {}, h("a", { href: `#/${r.page}` }, `${r.kind} ${r.name}`)), h("div.details", {}, r.topic, r.via && ` through ${r.via.join(" → ")}`)]],
    ["State", (r) => [pill(...STATES[r.state]), r.fault && h("div.details", {}, r.fault)]],
    ["Delivered", (r) => figure(r.delivered, r.last_seen && `last ${r.kind === "subscriber" ? "sent " : ""}${when(r.last_seen)}`), "number"],
    ["Waiting", (r) => figure(r.waiting, r.waiting_since && `${r.may_be_older ? "at least " : ""}since ${when(r.waiting_since)}`), "number"], ["Lost", (r) => figure(r.lost, r.loss), "number"],
], receivers);

async function show(place, _, { clientid = "", topic = "", device = "" }) {
    const form = h("form.bar", { onsubmit: (event) => { event.preventDefault(); goTo(`missing-data?${new URLSearchParams(values(form))}`); } },
        field("Client ID, user or certificate name", h("input", { name: "clientid", value: clientid })),
        field("Topic", h("input", { name: "topic", value: topic, size: 40, pattern: "[^#+]*", title: "A topic without wildcards" })),
        field("Device", h("input", { name: "device", value: device })), h("button.main", {}, "Follow"));

    place.append(form);
    if (!clientid && !topic && !device) {
        place.append(card("", h("p.empty", {}, "Name a client, a topic or both, or a device, to see where their messages stop.")));
        return;
    }
    const { headline, stages, receivers = [], refusals, missing } = await get("/diagnosis", { ...clientid && { clientid }, ...topic && { topic }, ...device && { device } });

    place.append(card(headline, missing.length > 0 && h("p", {}, `Not checked: ${missing.join(", ")}`),
        receivers.length > 0 && [receiverTable(receivers), h("p", {}, h("small", {}, "The figures are of all topics of a receiver."))],
        h("dl.stages", {}, stages.map(({ title, steps }) => [h("dt", {}, title), h("dd", {}, steps.map(stepLine))]))),
    card("Refusals and drops", refusalTable(refusals, "None.")));
}

export default { "missing-data": show };
