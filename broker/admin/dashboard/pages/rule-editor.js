// rule-editor.js - one rule: its SQL, its actions, a test with a sample or a live message, and its counters.
import { api, get, mayChange } from "../api.js";
import { act, card, createLink, crumbs, field, goTo, h, number, payloadText, table, tile, values, when } from "../dom.js";
import { labelOf, sectionControl } from "../fields.js";
import { loadLocks, lockNotice, lockWithin } from "../locks.js";
import { sqlEditor } from "../sql-editor.js";
import { at, idOf, state } from "./integration.js";

export const RULE_COUNTERS = [["Matched", "matched"], ["Passed", "passed"], ["No result", "failed.no_result"], ["Errors", "failed.exception"], ["Failed actions", "actions.failed"],
    ["Discarded", "actions.discarded"]];

const NEW_RULE = { sql: 'SELECT payload.temp AS temp, clientid\nFROM "plant/#"', actions: [], description: "" };
const PUBLISH_EVENT = "$events/message_publish";
const LIVE_WAIT_S = 30;
const REPUBLISH = { properties: { republish: { "x-kind": "list", description: "Publish the result as an MQTT message.", items: { properties: {
    topic: { description: "May contain placeholders such as ${clientid}.", "x-required": true },
    qos: { "x-kind": "integer", description: "0, 1, 2 or a placeholder." },
    retain: { "x-kind": "boolean" },
    payload: { description: "A template. ${.} is the whole result as JSON." },
} } } } };

// The first topic filter or event after FROM.
function sourceOf(sql) {
    return /\bFROM\s+["']([^"']+)["']/i.exec(sql)?.[1] ?? "#";
}

function eventOf(events, source) {
    const flat = (name) => name.replace(/^\$events\//, "").replaceAll(/[/.]/g, "_");

    return events.find((e) => source.startsWith("$events/") && flat(e.event) === flat(source)) ?? events.find((e) => e.event === PUBLISH_EVENT);
}

// Returns { element, read }. Actions that stay keep their order and the arguments that have no field.
function actionChooser(rule, actions) {
    const chosen = rule.actions.map((a) => typeof a === "string" ? a : a.function);
    const named = [...new Set([...actions.map(idOf), ...rule.actions.filter((a) => typeof a === "string"), "console"])];
    const boxes = new Map(named.map((id) => [id, h("input", { type: "checkbox", checked: chosen.includes(id) })]));
    const republish = sectionControl(REPUBLISH, { republish: rule.actions.filter((a) => a.function === "republish").map((a) => a.args ?? {}) });
    const note = (id) => actions.filter((a) => idOf(a) === id).map(state);

    return {
        element: h("div", {}, named.map((id) => h("label.check", {}, boxes.get(id), id === "console" ? "Write to the log (console)" : id, note(id))),
            h("p", {}, createLink("connectors/actions/", "Create action", "plain")), republish.element),
        read() {
            const republished = republish.read().republish.map((args) => ({ function: "republish", args }));
            const kept = rule.actions.flatMap((a) => a.function === "republish" ? republished.splice(0, 1) : boxes.get(a.function ?? a)?.checked === false ? [] : [a]);
            const added = named.filter((id) => boxes.get(id).checked && !chosen.includes(id)).map((id) => id === "console" ? { function: id } : id);

            return [...kept, ...added, ...republished];
        },
    };
}

// The newest message on the filter, waiting for one if necessary.
async function liveMessage(filter, isWanted) {
    for (let waited = 0; waited < LIVE_WAIT_S * 2 && isWanted(); waited++) {
        const [newest] = (await get("/topic_explorer", { topic: filter })).data.sort((a, b) => a.age_ms - b.age_ms);
        const whole = newest && (await get("/topic_explorer", { topic: filter, detail: newest.topic })).data.find((m) => m.topic === newest.topic);

        if (whole && atob(whole.payload).length < whole.payload_bytes) throw new Error(`The message on ${whole.topic} is larger than 4 KB. Paste its payload instead.`);
        if (whole) return { topic: whole.topic, clientid: whole.clientid, qos: whole.qos, payload: payloadText(whole.payload) };
        await new Promise((resolve) => setTimeout(resolve, 500));
    }
    throw new Error(`No message was published to ${filter} within ${LIVE_WAIT_S} seconds.`);
}

// Returns { element, follow }. follow() adapts the sample to the statement's FROM.
function tester(events, readSql) {
    let source;
    let event;
    let sample;
    const holder = h("div");
    const result = h("pre", { role: "status" });
    const element = h("section.card", {}, h("h2", {}, "Test"), holder);
    const live = h("button", { type: "button", onclick: act(element, async () => {
        result.textContent = `Waiting for a message on ${source} …`;
        try {
            showSample({ ...sample.read(), ...await liveMessage(source, () => element.isConnected) });
        } finally {
            result.textContent = "";
        }
        await run();
    }) }, "Test with a live message");

    function showSample(columns) {
        const properties = Object.entries(columns).map(([name, value]) => [name, { title: `Sample ${labelOf(name)}`, "x-kind": { number: "number", boolean: "boolean" }[typeof value] }]);

        sample = sectionControl({ properties: Object.fromEntries(properties) }, columns);
        holder.replaceChildren(sample.element);
    }

    function follow() {
        if (sourceOf(readSql()) === source) return;
        source = sourceOf(readSql());
        const next = eventOf(events, source);
        const defaults = Object.fromEntries(Object.entries(next.test_columns).map(([name, [value]]) => [name, value]));
        const columns = next === event ? sample.read() : { ...defaults, ..."payload" in defaults ? { payload: '{"temp": 21.5}' } : {} };

        event = next;
        live.hidden = event.event !== PUBLISH_EVENT || source.startsWith("$bridges/");
        showSample(event.event === PUBLISH_EVENT ? { ...columns, topic: source.replaceAll(/[+#]/g, "1") } : columns);
    }

    async function run() {
        result.textContent = "";
        try {
            result.textContent = JSON.stringify(await api("POST", "/rule_test", { sql: readSql(), context: sample.read() }), null, 2);
        } catch (error) {
            if (error.code !== "NOT_MATCH") throw error;
            result.textContent = "No result: the sample does not match FROM or WHERE.";
        }
    }

    element.append(h("div.bar.submit", {}, h("button", { type: "button", onclick: act(element, run) }, "Test with the sample"), live), result);
    return { element, follow };
}

async function counters(id) {
    const { metrics, node_metrics: nodes } = await get(`${at("rules", id)}/metrics`);
    const failures = nodes.flatMap(({ node, failures: some }) => (some ?? []).map((failure) => ({ node, ...failure })));

    return [h("div.tiles", {}, RULE_COUNTERS.map(([title, key]) => tile(title, number(metrics[key])))),
        failures.length === 0 ? "" : card("Recent failures", table([["Reason", (f) => f.reason], ["Count", (f) => number(f.count), "number"],
            ["Last", (f) => when(f.last_at)], ["Node", (f) => f.node], ["Example", (f) => h("code", {}, f.example)]], failures, ""))];
}

// An empty id makes a new rule.
export async function editRule(place, id) {
    const [rule, actions, events, functions] = await Promise.all([id ? get(at("rules", id)) : NEW_RULE, get("/actions"), get("/rule_events"), get("/rule_functions"), loadLocks()]);
    const lock = id && lockWithin(`rule_engine.rules.${id}`);
    const isEditable = mayChange() && !lock;
    const area = h("textarea", { rows: 6, spellcheck: "false", "aria-label": "SQL", readonly: !isEditable }, rule.sql);
    let readSql = () => area.value;
    const chooser = actionChooser(rule, actions);
    const test = tester(events, () => readSql());
    const form = h("form.card", {}, lockNotice(lock), h("fieldset.plain", { disabled: !isEditable },
        h("div.bar", {}, field("Rule ID", h("input", { name: "id", value: rule.id, readonly: Boolean(id), pattern: "[0-9A-Za-z_\\-]*" })),
            field("Description", h("input", { name: "description", value: rule.description }))),
        h("h2", {}, "SQL"), area, h("p", {}, h("small", {}, "Ctrl+Space lists columns, events and functions.")), h("h2", {}, "Actions"), chooser.element),
    isEditable && h("div.bar.submit", {}, h("button.main", {}, "Save")));

    form.addEventListener("submit", act(form, async () => {
        const { id: newId, description = "" } = values(form);
        const saved = { description, sql: readSql(), actions: chooser.read() };

        await (id ? api("PUT", at("rules", id), saved) : api("POST", "/rules", { id: newId, ...saved }));
        goTo("rules");
    }));
    test.follow();
    place.append(crumbs("rules", "Rules", id || "New rule"), ...id ? await counters(id) : [], h("div.columns", {}, form, mayChange() && test.element));
    readSql = await sqlEditor(area, () => [...eventOf(events, sourceOf(readSql())).columns, ...events.map((e) => e.event), ...functions], test.follow);
}
