// device-write.js - writes one tag of a device, or a recipe from a row of a lookup table. It shows old and new values first.
import { api, get, send } from "../api.js";
import { act, card, choice, field, h, pill, table, update, values } from "../dom.js";

const NO_FLAG = "none";

// An integer beyond 2^53 keeps its digits.
const parse = (text) => JSON.parse(text, (_, value, context) => Number.isInteger(value) && !Number.isSafeInteger(value) ? JSON.rawJSON(context.source) : value);
// As in the SQL of rules.
const folded = (name) => name.toLowerCase().replace(/[ _-]/g, "");

function typedValue(tag, text) {
    if (tag.type === "string" || tag.text?.startsWith('"')) return text;
    try {
        return parse(text);
    } catch {
        return text;
    }
}

async function recipeOf(tags, { name, key, columns }, id, flagName) {
    const answer = await send("GET", `/lookup_tables/${encodeURIComponent(name)}/rows/${encodeURIComponent(id)}`);

    if (!answer.ok) throw new Error(answer.status === 404 ? `The table ${name} has no row ${id}.` : `The row cannot be read: ${answer.statusText}.`);
    const row = parse(await answer.text());
    const tagOf = (column) => tags.find((tag) => tag.name === column) ?? tags.find((tag) => folded(tag.name) === folded(column));
    const all = [...new Set([...Object.keys(row), ...Object.keys(columns)])].filter((column) => column !== key);
    const writes = all.filter(tagOf).map((column) => ({ tag: tagOf(column).name, value: row[column] }));
    const flag = tags.find((tag) => tag.name === flagName);
    const setFlag = (isSet) => flag ? [{ tag: flag.name, value: typeof flag.value === "number" ? Number(isSet) : isSet }] : [];
    const empty = writes.find((write) => write.value == null);

    if (writes.length === 0) throw new Error(`No column of ${name} has the name of a tag.`);
    if (empty) throw new Error(`The row ${id} has no value for ${empty.tag}.`);
    return { writes: [...setFlag(false), ...writes, ...setFlag(true)], unused: all.filter((column) => !tagOf(column)) };
}

function outcome({ result, written, tag, reason }, count) {
    return h("p", {}, pill(result, result === "ok" ? "good" : result === "unknown" ? "warn" : "bad"),
        ` Confirmed: ${written ?? "an unknown number"} of ${count}. `, [tag, reason].filter(Boolean).join(": "));
}

export async function writeCard(device) {
    const path = `/devices/${encodeURIComponent(device.name)}`;
    const writable = device.tags.filter((tag) => tag.writable).map((tag) => tag.name);
    const tables = await get("/lookup_tables");
    const [comparison, said] = [h("div"), h("div", { role: "status" })];
    const oneTag = h("form.bar", {}, field("Tag to write", choice("tag", writable)), field("New value", h("input", { name: "value", required: true })), h("button", {}, "Compare value"));
    const recipe = h("form.bar", {}, field("Recipe table", choice("table", tables.map((it) => it.name))), field("Key of the row", h("input", { name: "id", required: true })),
        field("Flag to clear first and set last", choice("flag", [NO_FLAG, ...writable])), h("button", {}, "Compare recipe"));
    const place = card("Write", h("p", {}, "Compare shows the old and the new values. Nothing is written until you confirm them."), oneTag, tables.length > 0 && recipe, comparison, said);

    // The ID belongs to the comparison, so a second click after a lost answer writes nothing twice.
    function showComparison(tags, { writes, unused = [] }) {
        const id = crypto.getRandomValues(new Uint32Array(4)).join("-");
        const old = new Map(tags.map((tag) => [tag.name, tag.quality === "bad" ? undefined : tag.text]));
        const write = act(place, async () => {
            update(said, outcome(await api("POST", `${path}/commands`, { id, writes }), writes.length));
            comparison.replaceChildren();
        });

        comparison.replaceChildren(table([["Tag", (w) => w.tag], ["Old value", (w) => old.get(w.tag)], ["New value", (w) => JSON.stringify(w.value)]], writes),
            unused.length > 0 ? h("p", {}, `Not written, because no tag has the name: ${unused.join(", ")}.`) : "",
            h("div.bar", {}, h("button.main", { type: "button", onclick: write }, `Write to ${device.name}`),
                h("button", { type: "button", onclick: () => comparison.replaceChildren() }, "Cancel")));
    }

    function compareOn(form, plan) {
        form.addEventListener("input", () => comparison.replaceChildren());
        form.addEventListener("submit", act(place, async () => {
            comparison.replaceChildren();
            said.replaceChildren();
            const { tags } = await get(path);

            showComparison(tags, await plan(tags, values(form)));
        }));
    }

    compareOn(oneTag, (tags, { tag, value }) => ({ writes: [{ tag, value: typedValue(tags.find((it) => it.name === tag) ?? {}, value) }] }));
    compareOn(recipe, (tags, form) => recipeOf(tags, tables.find((it) => it.name === form.table), form.id, form.flag === NO_FLAG ? null : form.flag));
    return place;
}
