// watch.js - what happens: alarms, traces, slow subscriptions, single topics, who changed what.
import { api, download, get } from "../api.js";
import { inControlWords } from "../controls.js";
import { act, button, choice, crumbs, duration, field, h, number, pill, searchForm, submit, table, when } from "../dom.js";
import { manualLink, placeOfAlarm } from "../manual.js";
import { mergeAlarms } from "./attention.js";
import { link, pages } from "./clients.js";

async function alarms(place, _, query) {
    const history = query.activated === "false";
    const { data, meta } = await get("/alarms", { limit: 50, activated: !history, ...query });

    place.append(h("div.bar", {}, h("a", { href: history ? "#/alarms" : "#/alarms?activated=false" }, history ? "Active alarms" : "History"),
        history && data.length > 0 && button(place, "Clear history", () => api("DELETE", "/alarms"), { sure: "Delete the history of alarms?" })),
        h("section.card", {}, table([
            ["Alarm", (a) => [inControlWords(a.message), h("div.details.mono", {}, `${a.name} `, Object.entries(a.details).map(([k, v]) => `${k}=${typeof v === "number" ? number(v) : v}`).join(" "))]],
            ["Severity", (a) => a.severity && pill(a.severity, a.severity === "critical" ? "bad" : "warn")], ["Node", (a) => a.node], ["Since", (a) => when(a.activate_at)],
            ["What to do", (a) => [inControlWords(a.remedy ?? ""), " ", manualLink(placeOfAlarm(a.name))]],
            ["Duration", (a) => duration(Number(a.duration))],
            ["", (a) => !history && button(place, "Deactivate", () => api("POST", "/alarms/force_deactivate", { name: a.name }), { sure: `Deactivate ${a.name}? Its cause may remain.` })],
        ], history ? data : mergeAlarms(data), history ? "The history is empty." : "No alarm is active."), pages("alarms", query, meta)));
}

async function trace(place, name) {
    const path = `/trace/${encodeURIComponent(name)}`;
    const lines = h("pre.log", { tabindex: 0 });
    let position = 0;
    const more = async () => {
        for (;;) {
            const { items, meta } = await get(`${path}/log`, { position, bytes: 100000 });

            if (meta.hint === "eof") break;
            position = meta.position;
            lines.textContent = (lines.textContent + items).slice(-1000000);
        }
    };

    await more();
    place.append(h("div.bar.middle", {}, h("div.grow", {}, crumbs("traces", "Traces", name)), h("button", { onclick: act(place, more) }, "Refresh"),
        h("button.main", { onclick: act(place, () => download(`${path}/download`, `${name}.zip`)) }, "Download")), h("section.card", {}, lines));
    const timer = setInterval(() => more().catch(() => clearInterval(timer)), 2000);

    return () => clearInterval(timer);
}

// With `clientid` in the query, the form is filled in for that client.
async function traces(place, [name], { clientid }) {
    if (name !== undefined) return trace(place, name);
    const kinds = ["clientid", "topic", "ip_address", "ruleid"];
    const proposedName = clientid && `client-${clientid.replace(/[^A-Za-z0-9_-]/g, "_").slice(0, 40)}`;
    const form = h("form.bar", {},
        field("Name", h("input", { name: "name", value: proposedName, required: true, pattern: "[A-Za-z][A-Za-z0-9_\\-]*" })),
        field("Type", choice("type", kinds)),
        field("Value", h("input", { name: "value", value: clientid, required: true })),
        field("Minutes", h("input", { name: "minutes", type: "number", min: 1, value: 10 })),
        field("Payload", choice("payload_encode", ["text", "hex", "hidden"])),
        h("button.main", {}, "Start trace"));

    submit(place, form, ({ value, minutes, ...row }) =>
        api("POST", "/trace", { ...row, [row.type]: value, end_at: new Date(Date.now() + minutes * 60000).toISOString() }));
    place.append(form, h("section.card", {}, table([
        ["Trace", (t) => h("a", { href: `#/traces/${encodeURIComponent(t.name)}` }, t.name)], ["Filter", (t) => `${t.type} ${t[t.type]}`],
        ["Status", (t) => pill(t.status, t.status === "running" ? "good" : "soft")], ["Until", (t) => t.end_at === "infinity" ? "stopped" : when(t.end_at)],
        ["Bytes", (t) => number(Object.values(t.log_size).reduce((a, b) => a + b, 0)), "number"],
        ["", (t) => [t.status === "running" && button(place, "Stop", () => api("PUT", `/trace/${encodeURIComponent(t.name)}/stop`), { sure: `Stop the trace ${t.name}? It cannot be resumed.` }), " ",
            button(place, "Delete", () => api("DELETE", `/trace/${encodeURIComponent(t.name)}`), { kind: "danger", sure: `Delete the trace ${t.name} and its log?` })]],
    ], await get("/trace"), "Nothing is traced.")));
    return undefined;
}

async function slow(place) {
    const settings = await get("/slow_subscriptions/settings");
    const { data } = await get("/slow_subscriptions", { limit: 1000 });

    place.append(h("div.bar", {}, h("span.grow", {}, settings.enable ? `Deliveries that take longer than ${settings.threshold}.` : "Slow subscriptions are not measured."),
        button(place, settings.enable ? "Disable" : "Enable", async () => api("PUT", "/slow_subscriptions/settings", { ...await get("/slow_subscriptions/settings"), enable: !settings.enable }), { kind: settings.enable ? "" : "main" }),
        data.length > 0 && button(place, "Clear", () => api("DELETE", "/slow_subscriptions"), { sure: "Clear the list of slow subscriptions?" })),
    h("section.card", {}, table([
        ["Client", (s) => link(s.clientid)], ["Topic", (s) => s.topic], ["Latency", (s) => `${number(s.timespan)} ms`, "number"], ["Last", (s) => when(s.last_update_time)],
    ], data, settings.enable ? "No subscription is slow." : "There are no measurements.")));
}

async function topics(place) {
    const form = h("form.bar", {}, field("Topic", h("input", { name: "topic", required: true, placeholder: "plant/oven/temp" })), h("button.main", {}, "Add"));
    const count = (name) => (t) => number(t.metrics[`messages.${name}.count`]);

    submit(place, form, (row) => api("POST", "/mqtt/topic_metrics", row));
    place.append(form, h("section.card", {}, table([
        ["Topic", (t) => t.topic], ["In", count("in"), "number"], ["In per second", (t) => number(t.metrics["messages.in.rate"]), "number"],
        ["Out", count("out"), "number"], ["Dropped", count("dropped"), "number"], ["Since", (t) => when(t.reset_time ?? t.create_time)],
        ["", (t) => [button(place, "Reset", () => api("PUT", "/mqtt/topic_metrics", { action: "reset", topic: t.topic }), { sure: `Set the counters of ${t.topic} to zero?` }), " ",
            button(place, "Delete", () => api("DELETE", `/mqtt/topic_metrics/${encodeURIComponent(t.topic)}`), { kind: "danger", sure: `Delete the counters of ${t.topic}?` })]],
    ], await get("/mqtt/topic_metrics"), "No topic has its own metrics.")));
}

async function audit(place, _, query) {
    const { data, meta } = await get("/audit", { limit: 50, ...query }).catch((error) => {
        if (!error.message.startsWith("Audit is disabled")) throw error;
        return {};
    });

    if (!data) {
        place.append(h("section.card", {}, h("p.empty", {}, "The audit log is off. Turn it on in the ", h("a", { href: "#/settings/log?find=audit.enable" }, "log settings"), ".")));
        return;
    }
    const detail = (a) => !a.http_request ? (a.args ?? []).join(" ") : JSON.stringify({ ...a.http_request.bindings, ...a.http_request.query_string, ...(typeof a.http_request.body === "string" ? { body: a.http_request.body } : a.http_request.body) });

    const input = (name, placeholder) => h("input", { name, placeholder, value: query[name] });
    const filter = (name, ...words) => choice(name, ["", ...words], query[name]);
    const folded = (text) => text.length <= 300 ? h("code", {}, text) : h("details", {}, h("summary", {}, `${text.slice(0, 80)}…`), h("code", {}, text));

    place.append(searchForm("audit", field("User", input("source")), field("Operation", input("like_operation_id", "rules")),
        field("Method", filter("http_method", "post", "put", "delete")), field("Result", filter("operation_result", "success", "failure"))), h("section.card", {}, table([
        ["Time", (a) => when(a.created_at)], ["User", (a) => a.source || a.from], ["IP address", (a) => a.source_ip],
        ["Operation", (a) => `${a.http_method} ${a.operation_id}`], ["Result", (a) => pill(a.operation_result, a.operation_result === "success" ? "good" : "bad")],
        ["Details", (a) => folded(a.changes?.map((c) => `${c.key}: ${c.from ?? "none"} → ${c.to ?? "none"}`).join("; ") ?? detail(a))],
    ], data, "No records found."), pages("audit", query, meta)));
}

export default { alarms, audit, traces, slow, counted: topics };
