// drain.js - moving the clients off a node before maintenance.
import { api, get } from "../api.js";
import { ADDRESSES, button, card, choice, field, h, isConfirmed, number, pill, poll, submit, table, update } from "../dom.js";

const EVERY_MS = 2000;

const path = (node, word) => `/load_rebalance/${encodeURIComponent(node)}/evacuation/${word}`;

// A stopped node keeps its drain.
export function statusPill({ node_status: status }, isDraining) {
    if (status !== "running") return pill(status, "bad");
    return isDraining ? pill("draining", "warn") : pill(status, "good");
}

export const drainingNodes = async () => (await get("/load_rebalance/global_status")).evacuations.map(({ node }) => node);

async function show(place) {
    const list = card("");
    const members = await get("/nodes");
    const form = h("form.bar", {},
        field("Node", choice("node", members.filter((n) => n.node_status === "running").map((n) => n.node))),
        field("Wait for load balancers (s)", h("input", { name: "wait", type: "number", min: 0, value: 60, required: true })),
        field("Disconnects per second", h("input", { name: "rate", type: "number", min: 1, value: 500, required: true })),
        field(members.length > 1 ? "Redirect to (optional)" : "Redirect to", h("input", { name: "redirect", placeholder: "host:1883", ...ADDRESSES })), h("button.main", {}, "Start drain"));

    // The choice stays, also if its node has stopped: Start drain must not turn to another node unseen.
    function offer(nodes) {
        const select = form.elements.node;
        const names = nodes.filter((n) => n.node_status === "running" || n.node === select.value).map((n) => n.node);

        if (names.join() !== [...select.options].map((option) => option.value).join()) select.replaceChildren(...choice("node", names, select.value).options);
    }

    submit(place, form, async ({ node, wait, rate, redirect }) => {
        const request = ["POST", path(node, "start"), { wait_health_check: Number(wait), conn_evict_rate: Number(rate), redirect_to: redirect }];

        return await isConfirmed(`Disconnect all clients of ${node}?`, ...request) && api(...request);
    });
    place.append(h("p", {}, "A draining node reports itself unavailable, refuses new clients and disconnects its own. A single node needs an address to redirect them to."), form, list);
    return poll(place, EVERY_MS, async () => {
        const [nodes, { evacuations }] = await Promise.all([get("/nodes"), get("/load_rebalance/global_status")]);
        const drain = (n) => evacuations.find((e) => e.node === n.node);

        offer(nodes);
        update(list, table([
            ["Node", (n) => n.node], ["Status", (n) => statusPill(n, drain(n))],
            ["Step", (n) => drain(n)?.state?.replaceAll("_", " ")], ["Connected", (n) => number(n.live_connections), "number"],
            ["Queued records", (n) => number(drain(n)?.stats?.queued_records), "number"],
            ["", (n) => drain(n) ? button(place, "Stop drain", () => api("POST", path(n.node, "stop"))) : ""],
        ], nodes, "No node answers."));
    });
}

export default { drain: show };
