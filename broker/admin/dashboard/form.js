// form.js - the form for anything that has a JSON Schema, with a second tab for JSON or HOCON. fields.js makes the inputs.
import { api, get, mayChange } from "./api.js";
import { act, field, h } from "./dom.js";
import { sectionControl } from "./fields.js";

let loaded;

// { settings, connectors, actions, sources }, fetched once.
export async function schemas() {
    loaded ??= await get("/settings_schema");
    return loaded;
}

export const NAME_FIELD = { title: "Name", description: "Letters, digits, _ and -.", pattern: "[0-9A-Za-z][0-9A-Za-z_\\-]*", "x-required": true };

// The schema with further fields in front of its own.
export const withFields = (schema, fields) => ({ ...schema, properties: { ...fields, ...schema.properties, ...fields } });

export const without = (object, keys) => Object.fromEntries(Object.entries(object).filter(([key]) => !keys.includes(key)));

function pathOf(element) {
    const names = [];

    for (let at = element; at; at = at.parentElement.closest("[data-name]")) names.unshift(at.dataset.name);
    return names.filter(Boolean).join(".");
}

// Puts each reason at the field that its key ends with, or that its text names. Returns those fields.
function showReasons(root, error) {
    const fields = [...root.querySelectorAll(".setting[data-name], fieldset[data-name]")].filter((box) => box.dataset.name)
        .map((box) => [pathOf(box), box]).sort(([a], [b]) => b.length - a.length);
    const reasons = error.reasons ? Object.entries(error.reasons) : error.message.split("\n").map((line) => ["", line]);

    return reasons.flatMap(([key, why]) => {
        const named = [key, ...[...why.matchAll(/([\w.]+):/g)].map((match) => match[1])];
        const box = fields.find(([path]) => named.some((name) => `.${name}`.endsWith(`.${path}`)))?.[1];

        if (!box) return [];
        box.querySelector(".error").textContent = why.replace(/^([\w.-]+: )+/, "");
        box.querySelector("input, select, textarea")?.setAttribute("aria-invalid", "true");
        for (let fold = box.closest("details"); fold; fold = fold.parentElement.closest("details")) fold.open = true;
        return [box];
    });
}

function clearReasons(root) {
    for (const note of root.querySelectorAll(".error")) note.textContent = "";
    for (const input of root.querySelectorAll("[aria-invalid]")) input.removeAttribute("aria-invalid");
}

// schema, value   what is edited; `first` lists the dotted names that are shown unfolded
// save(value)     stores it; without it the form is read-only
// test(value)     if given, tries it without storing
// hoconKey        the key in the configuration under which HOCON is merged; without it the second tab takes only JSON
// done()          runs after saving
export function schemaForm({ schema, value = {}, first, save, test, hoconKey, done, saveText = "Save" }) {
    const isEditable = mayChange() && save !== undefined;
    let fields = sectionControl(schema, value, first);
    const text = h("textarea", { rows: 18, spellcheck: "false", "aria-label": "Settings as text" });
    const body = h("fieldset.plain", { disabled: !isEditable }, fields.element);
    const status = h("span.done", { role: "status" });
    const form = h("form.card", { novalidate: true });
    const isText = () => text.isConnected;
    const read = () => isText() ? JSON.parse(text.value) : fields.read();
    const tabs = ["Form", hoconKey ? "JSON or HOCON" : "JSON"].map((title, i) =>
        h("button", { type: "button", "aria-pressed": String(i === 0), onclick: act(form, () => showTab(i)) }, title));

    function showTab(index) {
        const current = read();

        if (index === 0) fields = sectionControl(schema, current, first);
        else text.value = JSON.stringify(current, null, 2);
        body.replaceChildren(index === 0 ? fields.element : text);
        tabs.forEach((tab, i) => tab.setAttribute("aria-pressed", String(i === index)));
    }

    async function store() {
        let settings;

        try {
            settings = read();
        } catch (error) {
            if (!isText() || !hoconKey) throw error;
            return api("PUT", "/configs?mode=merge", text.value.trim().startsWith("{") ? `${hoconKey} ${text.value.trim()}` : `${hoconKey} {\n${text.value}\n}`, "text/plain");
        }
        return save(settings);
    }

    const attempt = (run, success, then) => act(form, async () => {
        status.textContent = "";
        clearReasons(form);
        if (!form.reportValidity()) return;
        try {
            await run();
        } catch (error) {
            showReasons(form, error)[0]?.querySelector("input, select, textarea")?.focus();
            throw error;
        }
        status.textContent = success;
        await then?.();
    });

    form.addEventListener("submit", attempt(store, "Saved.", done));
    form.append(h("div.tabs", {}, tabs), body, isEditable ? h("div.bar.middle.submit", {}, h("button.main", {}, saveText),
        test && h("button", { type: "button", onclick: attempt(() => test(read()), "The test succeeded.") }, "Test"), status) : "");
    return form;
}

// A list of choices above a form. Another choice replaces the form with makeForm(choice). choices: [value, label].
export function formByChoice(label, choices, makeForm, chosen) {
    const select = h("select", {}, choices.map(([value, title]) => h("option", { value, selected: value === chosen }, title)));
    const holder = h("div", {}, makeForm(select.value));

    select.addEventListener("change", () => holder.replaceChildren(makeForm(select.value)));
    return h("div", {}, h("div.bar", {}, field(label, select)), holder);
}
