// alternatives.js - which fields of a section are shown, are required, and come first, as its JSON Schema says.
import { h } from "./dom.js";

const TUNING_KINDS = ["duration", "bytes", "integer", "number", "percent", "rate", "boolean"];
const ALWAYS_FIRST = ["username", "keyfile", "database", "qos", "time_interval"];
const NEVER_FIRST = ["enable", "description", "tags", "resource_opts", "fallback_actions", "ssl", "oauth2", "will", "connect_properties", "identities", "tcp", "topology"];
const FORMATS = new Map([["CSV", { type: { enum: ["", "csv"] } }], ["Parquet", { type: { enum: ["parquet"] } }]]);

export const appliesAt = (field) => field.description?.includes("Fixed when the store is created") ? "new_store" : field["x-applies"];
export const hasEffect = (field) => !/^(No effect|Accepted)\b/.test(field.description ?? "");

// Whether the value says more than the default does.
export function isSet(field, value) {
    if (value == null || value === "" || String(value) === String(field.default)) return false;
    return typeof value !== "object" || Object.entries(value).some(([key, item]) => isSet((field["x-fields"] ?? field).properties?.[key] ?? {}, item));
}

// The fields that are required, always or with one alternative. The latter are shown only with that alternative.
export const requiredIn = (schema) => [...schema.required ?? [], ...(schema.allOf ?? []).flatMap((rule) => rule.then.required)];

// The value with which a section starts when it is chosen: each required choice has its first word.
export function startOf(schema) {
    const choices = (schema.required ?? []).filter((name) => schema.properties[name]?.enum);

    return choices.length ? Object.fromEntries(choices.map((name) => [name, schema.properties[name].enum.find(Boolean)])) : undefined;
}

// The dotted names of the fields that most users fill in, and of those that `value` sets. A form folds the others away.
export function essentialsOf(schema, value) {
    const selectors = Object.values(schema.properties).flatMap((field) => Object.keys(field["x-when"] ?? {}));

    return Object.entries(schema.properties).filter(([name, field]) => hasEffect(field) && !NEVER_FIRST.includes(name)).flatMap(([name, field]) => {
        const inner = field["x-fields"] ?? field;
        const isOptional = TUNING_KINDS.includes(field["x-kind"]) || /(^|\. )Empty: /.test(field.description ?? "");
        const isNeeded = [...requiredIn(schema), ...selectors, ...ALWAYS_FIRST].includes(name) || field["x-alternative"];

        if (inner.properties) return [name, ...essentialsOf(inner, value?.[name]).map((path) => `${name}.${path}`)];
        return !isOptional || isNeeded || isSet(field, value?.[name]) ? [name] : [];
    });
}

// Shows a field only while isChosen(), and leaves its value out otherwise. A stored value that belongs to another alternative
// stays in sight, so that saving removes nothing unseen.
function follow(control, field, value, chooser, isChosen) {
    if (!isChosen() && isSet(field, value)) return;
    const { element, read } = control;

    element.hidden = !isChosen();
    chooser.addEventListener("change", () => { element.hidden = !isChosen(); });
    control.read = () => element.hidden ? undefined : read();
}

// The options of a file format have no x-when, because the broker accepts them with any format. Their descriptions name it.
const conditionOf = (field) => field["x-when"] ?? FORMATS.get(field.description?.split(": ")[0]) ?? {};

// A union (x-when): one field selects which of the others apply.
export function followSelectors(schema, value, controls) {
    for (const [name, control] of controls) {
        const [selector, { enum: words } = {}] = Object.entries(conditionOf(schema.properties[name]))[0] ?? [];
        const chooser = controls.get(selector);

        if (chooser) follow(control, schema.properties[name], value?.[name], chooser.element, () => words.includes(chooser.read() ?? schema.properties[selector].default));
    }
}

// Two or more fields that exclude each other (x-alternative) get a list to choose from. Returns a map from the first field
// of each group to [the group's name, that list].
export function chooseAlternatives(schema, value, controls) {
    const groupOf = (name) => schema.properties[name]["x-alternative"];
    const groups = new Set([...controls.keys()].map(groupOf).filter((group, i, all) => group && all.indexOf(group) < i));

    return new Map([...groups].map((group) => {
        const names = [...controls.keys()].filter((name) => groupOf(name) === group);
        const chosen = names.find((name) => isSet(schema.properties[name], value?.[name]));
        const select = h("select", {}, names.map((name) => h("option", { value: name, selected: name === chosen }, controls.get(name).title)));

        for (const name of names) follow(controls.get(name), schema.properties[name], value?.[name], select, () => select.value === name);
        return [names[0], [group, select]];
    }));
}
