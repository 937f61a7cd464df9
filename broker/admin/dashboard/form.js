// form.js - the form for anything that has a JSON Schema, with a second tab for JSON or HOCON. fields.js makes the inputs.
import { appliesAt } from "./alternatives.js";
import { api, askWithNextChange, get, mayChange } from "./api.js";
import { conflictGuard, consequences, withChanges } from "./changes.js";
import { act, field, h } from "./dom.js";
import { isObject, sectionControl } from "./fields.js";
import { titleOf } from "./labels.js";
import { FIELDS_ADVICE, fieldNotice, loadLocks, lockNotice, lockOf } from "./locks.js";
import { manualLink, placeOfSetting } from "./manual.js";
import { guard, markSaved, mayDiscard } from "./unsaved.js";

let loaded;

// { settings, connectors, actions, sources }, fetched once. The locks are fetched each time, as a reload changes them.
export async function schemas() {
    [loaded] = await Promise.all([loaded ?? get("/settings_schema"), loadLocks()]);
    return loaded;
}

export const NAME_FIELD = { title: "Name", description: "Letters, digits, _ and -.", pattern: "[0-9A-Za-z][0-9A-Za-z_\\-]*", "x-required": true };

// The schema with further fields in front of its own.
export const withFields = (schema, fields) => ({ ...schema, properties: { ...fields, ...schema.properties, ...fields } });

export const without = (object, keys) => Object.fromEntries(Object.entries(object).filter(([key]) => !keys.includes(key)));

function pathOf(element) {
    const names = [];

    for (let at = element; at; at = at.parentElement?.closest("[data-name]")) names.unshift(at.dataset.name);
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

// Disables the fields below `configKey` that are fixed, and says where. Returns the control.
function lockFields(control, configKey) {
    for (const box of configKey === undefined ? [] : control.element.querySelectorAll(".setting[data-name], fieldset[data-name], .entry")) {
        const key = [configKey, pathOf(box)].filter(Boolean).join(".");
        const lock = box.dataset.name && lockOf(key);

        if (lock?.key !== key) continue;
        for (const input of (box.matches(".entry") ? box.closest(".row") : box).querySelectorAll("input, select, textarea, button")) input.disabled = true;
        box.append(fieldNotice(lock));
    }
    if (control.element.querySelector(".fixed")) control.element.prepend(h("p", {}, h("small", {}, FIELDS_ADVICE)));
    return control;
}

function merged(base, over) {
    if (!isObject(base) || !isObject(over)) return over;
    return { ...base, ...Object.fromEntries(Object.entries(over).map(([key, item]) => [key, merged(base[key], item)])) };
}

const PENDING = { restart: "Restart each node to apply", new_store: "An existing store cannot change" };

// The labels of the changed settings that apply only at `occasion`, a key of PENDING.
function awaiting(occasion, schema, before, after) {
    return Object.entries(schema.properties ?? {}).flatMap(([name, child]) => {
        if (JSON.stringify(before?.[name]) === JSON.stringify(after?.[name])) return [];
        return appliesAt(child) === occasion ? [titleOf(name, child)] : awaiting(occasion, child, before?.[name], after?.[name]);
    });
}

// schema, value   what is edited; `first` lists the dotted names that are shown unfolded
// save(value)     stores it; without it the form is read-only
// reload()        if given, reads the value again. save() gets it with the changed fields, so that what others have changed stays.
//                 A field that both have changed is shown first
// warn(value, latest)  if given, returns or promises sentences to confirm with the server's consequences; `latest` is of reload()
// test(value)     if given, tries it without storing, and returns { checked: sentences, is_doubtful }
// configKey       its key in the configuration; what the file or the environment fixes there is read-only
// manual          its place in the manual; by default that of configKey
// done(answer)    runs after saving, with what save() returned
export function schemaForm({ schema, value = {}, first, save, reload, warn, test, configKey, manual = configKey && placeOfSetting(configKey), done, saveText = "Save" }) {
    const lock = configKey && lockOf(configKey);
    const isEditable = mayChange() && save !== undefined && !lock;
    const makeFields = (current) => lockFields(sectionControl(schema, current, first), lock ? undefined : configKey);
    let fields = makeFields(value);
    let lastSaved = value;
    let saved;
    const others = conflictGuard(value);
    const text = h("textarea", { rows: 18, spellcheck: "false", "aria-label": "Settings as text" });
    const hint = h("small", {}, "JSON replaces the settings of the form. HOCON is merged into them.");
    const body = h("fieldset.plain", { disabled: !isEditable }, fields.element);
    const status = h("span.done", { role: "status" });
    const form = guard(h("form.card", { novalidate: true }, lockNotice(lock)));
    const tabs = ["Form", "JSON or HOCON"].map((title, i) =>
        h("button", { type: "button", "aria-pressed": String(i === 0), onclick: act(form, () => showTab(i)) }, title));

    async function read() {
        if (!text.isConnected) return fields.read();
        try {
            return JSON.parse(text.value);
        } catch {
            return merged(fields.read(), await api("POST", "/configs_parse", text.value, "text/plain"));
        }
    }

    async function showTab(index) {
        const current = await read();

        if (index === 0) fields = makeFields(current);
        else text.value = JSON.stringify(current, null, 2);
        body.replaceChildren(...index === 0 ? [fields.element] : [text, hint]);
        tabs.forEach((tab, i) => tab.setAttribute("aria-pressed", String(i === index)));
    }

    // run() returns what to tell the user.
    const attempt = (run, then) => act(form, async () => {
        status.textContent = "";
        status.className = "done";
        clearReasons(form);
        if (!form.reportValidity()) return;
        try {
            status.textContent = await run();
        } catch (error) {
            status.textContent = "";
            showReasons(form, error)[0]?.querySelector("input, select, textarea")?.focus();
            throw error;
        }
        await then?.();
    });

    form.addEventListener("submit", attempt(async () => {
        const current = await read();
        const pending = Object.entries(PENDING).map(([occasion, text]) => [text, awaiting(occasion, schema, value, current).join(", ")]);
        const latest = reload && await reload();
        const base = reload ? others.check(latest, lastSaved, current) : lastSaved;
        const wanted = reload ? withChanges(latest, base, current) : current;

        askWithNextChange([...consequences(schema, configKey, base, current), ...await warn?.(wanted, latest) ?? []]);
        saved = await save(wanted);
        lastSaved = current;
        markSaved(form);
        if (reload) others.saved(await reload().catch(() => current));    // as the server writes it, with hidden secrets
        return ["Saved.", ...pending.filter(([, labels]) => labels).map(([text, labels]) => `${text}: ${labels}.`)].join(" ");
    }, () => done?.(saved)));
    form.append(h("div.tabs", {}, tabs, manual ? manualLink(manual, "These settings in the manual") : ""), body, isEditable ? h("div.bar.middle.submit", {}, h("button.main", {}, saveText),
        test && h("button", { type: "button", onclick: attempt(async () => {
            status.textContent = "Testing … A server that does not answer takes up to 30 seconds.";
            const { checked, is_doubtful: isDoubtful } = await test(await read());

            status.className = isDoubtful ? "doubt" : "done";
            return isDoubtful ? checked : `The test succeeded. ${checked}`;
        }) }, "Test"), status) : "");
    return form;
}

// A list of choices above a form. Another choice replaces the form with makeForm(choice). choices: [value, label, group?].
// With `chosen` "", no form is shown until the user chooses.
export function formByChoice(label, choices, makeForm, chosen) {
    const options = (group) => choices.filter((c) => c[2] === group).map(([value, title]) => h("option", { value, selected: value === chosen }, title));
    const select = h("select", {}, chosen === "" && h("option", { value: "", selected: true, disabled: true }, "Choose…"),
        [...new Set(choices.map((c) => c[2]))].map((group) => group ? h("optgroup", { label: group }, options(group)) : options(group)));
    const holder = h("div", {}, select.value && makeForm(select.value));
    let shown = select.value;

    select.addEventListener("change", () => {
        if (mayDiscard(holder)) holder.replaceChildren(makeForm(shown = select.value));
        else select.value = shown;
    });
    return h("div", {}, h("div.bar", {}, field(label, select)), holder);
}
