// rule-editor.js - one rule: its SQL, its actions, a test with a sample or a live message, and its counters.
import { api, get, mayChange } from "../api.js";
import { conflictGuard, withChanges } from "../changes.js";
import { act, card, crumbs, field, goTo, h, number, payloadText, pill, poll, table, tile, update, values, when } from "../dom.js";
import { labelOf, sectionControl } from "../fields.js";
import { loadLocks, lockNotice, lockWithin } from "../locks.js";
import { sqlEditor, writeSql } from "../sql-editor.js";
import { guard, markChanged, markSaved } from "../unsaved.js";
import { readVerdicts, reasonOf, statePill } from "../verdicts.js";
import { deadLetters } from "./dead-letters.js";
import { at, idOf, readParts } from "./integration.js";
import { openActionDialog } from "./new-action.js";
import { ASSETS, RULE_EXAMPLES } from "./rule-examples.js";
import { RULE_COUNTERS } from "./rules.js";

const NEW_RULE = { sql: 'SELECT payload.temp AS temp, clientid\nFROM "plant/#"', actions: [], description: "" };
const PUBLISH_EVENT = "$events/message_publish";
const COUNTERS_EVERY_MS = 3000;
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

// Returns { element, read, add }. Actions that stay keep their order and the arguments that have no field.
function actionChooser(rule, actions, createButton) {
    const chosen = rule.actions.map((a) => typeof a === "string" ? a : a.function);
    const named = [...new Set([...actions.map(idOf), ...rule.actions.filter((a) => typeof a === "string"), "console"])];
    const boxes = new Map(named.map((id) => [id, h("input", { type: "checkbox", checked: chosen.includes(id) })]));
    const republish = sectionControl(REPUBLISH, { republish: rule.actions.filter((a) => a.function === "republish").map((a) => a.args ?? {}) });
    const note = (id) => actions.filter((a) => idOf(a) === id && a.verdict).map((a) => statePill(a.verdict));    // a new action has none yet
    const row = (id) => h("label.check", {}, boxes.get(id), id === "console" ? "Write to the log (console)" : id, note(id));
    const rows = h("div", {}, named.map(row));

    return {
        element: h("div", {}, rows, h("p", {}, createButton), republish.element),
        add(action) {
            const id = idOf(action);

            actions.push(action);
            if (!boxes.has(id)) named.push(id);
            boxes.set(id, h("input", { type: "checkbox", checked: true }));
            rows.replaceChildren(...named.map(row));
        },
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

// Each line is a topic, a space and a payload.
function contextsOf(lines) {
    return lines.split("\n").filter((line) => line.trim()).map((line) => ({ topic: line.split(" ", 1)[0], payload: line.slice(line.indexOf(" ") + 1) }));
}

// Returns { element, follow, run, showMessages }. follow() adapts the sample to the statement's FROM. run() returns the result, if any.
function tester(events, readSql, readActions) {
    let source;
    let event;
    let sample;
    const holder = h("div", { oninput: () => { several.open = false; } });    // the test uses what was touched last
    const result = h("pre", { role: "status" });
    const notes = h("div");
    const sequence = h("textarea", { rows: 4, spellcheck: "false", "aria-label": "Messages, one on each line: topic and payload", placeholder: 'plant/press1 {"temp": 21.5}' });
    const several = h("details", {}, h("summary", {}, "Several messages, for windows, joins and history"), sequence);
    const element = h("section.card", {}, h("h2", {}, "Test"), holder, several);
    const live = h("button", { type: "button", onclick: act(element, async () => {
        several.open = false;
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
        notes.replaceChildren();
        try {
            const input = several.open && sequence.value.trim() ? { contexts: contextsOf(sequence.value) } : { context: sample.read() };
            const { result: answer, warnings } = await api("POST", "/rule_test", { sql: readSql(), actions: readActions(), ...input });

            notes.replaceChildren(...warnings.map((text) => h("p", {}, pill("warning", "warn"), " ", text)));
            result.textContent = JSON.stringify(answer, null, 2);
            return answer;
        } catch (error) {
            if (error.code !== "NOT_MATCH") throw error;
            result.textContent = "No result: the sample does not match FROM or WHERE.";
            return undefined;
        }
    }

    element.append(h("div.bar.submit", {}, h("button", { type: "button", onclick: act(element, run) }, "Test with the sample"), live), notes, result);
    return {
        element, follow, run,
        showMessages(lines) {
            sequence.value = lines.join("\n");
            several.open = true;
        },
    };
}

async function counters(place, id) {
    const { metrics, node_metrics: nodes } = await get(`${at("rules", id)}/metrics`);
    const reasons = (key, title, detail) => {
        const rows = nodes.flatMap((part) => (part[key] ?? []).map((row) => ({ node: part.node, ...row })));

        return rows.length === 0 ? "" : card(title, table([["Reason", (f) => f.reason], ["Count", (f) => number(f.count), "number"],
            ["Last", (f) => when(f.last_at)], ["Node", (f) => f.node], [detail, (f) => h("code", {}, f.example)]], rows, ""));
    };
    const limit = metrics["state.max_bytes"];
    const verdict = (await readVerdicts("rule")).of("rule", id);

    return [h("div.bar.middle", {}, statePill(verdict), h("span.grow", {}, reasonOf(verdict))), h("div.tiles", {}, RULE_COUNTERS.map(([title, key]) => tile(title, number(metrics[key]))),
        metrics["dead_letters.dropped"] > 0 && tile("Dead letters dropped", number(metrics["dead_letters.dropped"])),
        limit > 0 && tile("State in use", `${Math.round(100 * metrics["state.bytes"] / limit)} %`)),
    reasons("failures", "Recent failures", "Example"), reasons("drops", "Dropped or adjusted readings", "Time less arrival"),
    reasons("mismatches", "Values of another type", "Last value"), metrics.dead_letters > 0 && await deadLetters(place, `rule:${id}`, metrics.dead_letters)];
}

const readAgain = (id) => get(at("rules", id)).catch((error) => {
    throw error.status === 404 ? new Error(`Somebody else has deleted the rule ${id}, so nothing was saved. Copy the statement into a new rule.`) : error;
});

// A table of that name that exists is left as it is.
function assetsNote(place) {
    const note = h("p", {}, "This example reads the ", h("a", { href: "#/tables" }, "lookup table"), " assets. ", h("button", { type: "button", onclick: act(place, async () => {
        const exists = (await get("/lookup_tables")).some(({ name }) => name === "assets");

        if (!exists) await api("PUT", "/lookup_tables/assets", ASSETS);
        note.lastChild.replaceWith(exists ? `It exists already, and needs the columns ${Object.keys(ASSETS.rows[0]).join(", ")}.` : "It is created, with one row.");
    }) }, "Create the table"));

    return note;
}

// An empty id makes a new rule.
export async function editRule(place, id) {
    const [rule, actions, events, functions] = await Promise.all([id ? get(at("rules", id)) : NEW_RULE, readParts("actions"), get("/rule_events"), get("/rule_functions"), loadLocks()]);
    const others = conflictGuard(rule);
    const lock = id && lockWithin(`rule_engine.rules.${id}`);
    const isEditable = mayChange() && !lock;
    const area = h("textarea", { rows: 6, spellcheck: "false", "aria-label": "SQL", readonly: !isEditable }, rule.sql);
    let readSql = () => area.value;
    const test = tester(events, () => readSql(), () => chooser.read());
    const chooser = actionChooser(rule, actions, isEditable && h("button", { type: "button", onclick: act(place, async () => {
        const result = await test.run().catch(() => undefined);    // an unfinished statement proposes no columns

        await openActionDialog(place, result, (action) => {
            chooser.add(action);
            markChanged(form);
        });
    }) }, "Create action"));
    const needs = h("div");
    const examples = h("select", { onchange() {
        const example = RULE_EXAMPLES.find(({ title }) => title === examples.value);
        const isTyped = readSql().trim() && ![NEW_RULE, ...RULE_EXAMPLES].some(({ sql }) => sql === readSql());

        if (example && isTyped && !confirm("Replace your SQL with this example?")) examples.value = "";
        if (!examples.value) return;
        writeSql(area, example.sql);
        test.showMessages(example.messages);
        needs.replaceChildren(/JOIN assets/.test(example.sql) ? assetsNote(place) : "");
    } }, h("option", { value: "" }, "None"), RULE_EXAMPLES.map(({ title }) => h("option", {}, title)));
    const form = h("form.card", {}, lockNotice(lock), h("fieldset.plain", { disabled: !isEditable },
        h("div.bar", {}, field("Rule ID", h("input", { name: "id", value: rule.id, readonly: Boolean(id), pattern: "[0-9A-Za-z_\\-]*" })),
            field("Description", h("input", { name: "description", value: rule.description }))),
        h("h2", {}, "SQL"), !id && field("Start from an example", examples), needs, area, h("p", {}, h("small", {}, "Ctrl+Space lists columns, events and functions.")), h("h2", {}, "Actions"), chooser.element),
    isEditable && h("div.bar.submit", {}, h("button.main", {}, "Save")));

    guard(form).addEventListener("submit", act(form, async () => {
        const { id: newId, description = "" } = values(form);
        const saved = { description, sql: readSql(), actions: chooser.read() };

        if (id) await api("PUT", at("rules", id), withChanges({}, others.check(await readAgain(id), rule, { ...rule, ...saved }), saved));
        else await api("POST", "/rules", { id: newId, ...saved });
        markSaved(form);
        goTo("rules");
    }));
    test.follow();
    const figures = h("div", {}, id && await counters(place, id));

    place.append(crumbs("rules", "Rules", id || "New rule"), figures, h("div.columns", {}, form, mayChange() && test.element));
    if (id) poll(place, COUNTERS_EVERY_MS, async () => update(figures, await counters(place, id)));
    readSql = await sqlEditor(area, () => [...eventOf(events, sourceOf(readSql())).columns, ...events.map((e) => e.event), ...functions], () => {
        markChanged(form);
        test.follow();
    });
}
