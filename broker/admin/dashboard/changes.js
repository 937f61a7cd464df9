// changes.js - what the user has changed in a form, and the consequences to confirm before it is saved.
import { limitsOf, ruleText } from "./access-rules.js";
import { isObject } from "./fields.js";
import { titleOf } from "./labels.js";

const UNITS = { ms: 1, s: 1e3, m: 6e4, h: 36e5, d: 864e5, w: 6048e5, f: 12096e5, b: 1, kb: 2 ** 10, mb: 2 ** 20, gb: 2 ** 30 };
// The limits beyond which stored data is discarded, and those of them for which 0 means no limit.
const LIMITS = /(max_m?queue_len|retention_period|storage_quota|(session|mqtt\.message)_expiry_interval|msg_expiry_interval(_override)?|request_ttl|max_buffer_(age|bytes|records)|maximum_segments_ttl|^federation\..*\.max_(age|bytes))$/;
const OFF_AT_ZERO = /(max_m?queue_len|storage_quota|msg_expiry_interval)$/;

export const DISABLED_ACTION = "New records for a disabled action are discarded. To keep them, disable its connector instead.";

const isSame = (a, b) => JSON.stringify(a) === JSON.stringify(b);

// `latest`, with the changes that lead from `before` to `after`. A list changes as a whole.
export function withChanges(latest, before, after) {
    if (isSame(before, after)) return latest;
    if (!isObject(latest) || !isObject(after) || !isObject(before ?? {})) return after;
    const entries = Object.keys({ ...latest, ...after }).map((key) => [key, withChanges(latest[key], before?.[key], after[key])]);

    return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

const withValue = (object, [key, ...rest], value) => key === undefined ? value : { ...object, [key]: withValue(object?.[key], rest, value) };

// [keys, their value] for each field that the user has changed from `before` to `after`, and somebody else from `seen` to `latest`.
function conflicts(seen, latest, before, after, keys = []) {
    if (isSame(before, after) || isSame(seen, latest) || isSame(latest, after)) return [];
    if (!isObject(latest) || !isObject(after)) return [[keys, latest]];
    return Object.keys({ ...before, ...after }).flatMap((name) => conflicts(seen?.[name], latest[name], before?.[name], after[name], [...keys, name]));
}

function shownValue(value) {
    if (Array.isArray(value)) return value.map(shownValue).join("\n") || "(none)";
    if (value?.permission) return `${ruleText(value)} ${limitsOf(value)}`.trim();
    return typeof value === "string" ? value : JSON.stringify(value) ?? "(deleted)";
}

const valueAt = (object, keys) => keys.reduce((at, key) => at?.[key], object);

// For a form that began with `value`. check(latest, before, after) throws while a save would replace somebody else's change, until
// the user overrules it. It returns what to compare `after` with: `before`, with the fields in conflict as they are stored. So such a
// field is sent also if the user has put its first value back. saved(latest) takes note of the form's own change.
export function conflictGuard(value) {
    let seen = value;
    let contested = [];    // the keys of fields

    return {
        saved(latest) {
            seen = latest;
            contested = [];
        },
        check(latest, before, after) {
            const base = contested.reduce((all, keys) => withValue(all, keys, valueAt(latest, keys)), before);
            const found = conflicts(seen, latest, base, after);

            if (found.length === 0) return base;
            contested.push(...found.map(([keys]) => keys));
            throw Object.assign(new Error("Somebody else has changed this since you opened it, so nothing was saved. Choose a version, or add their change to yours first."), {
                versions: found.map(([keys, theirs]) => ({ name: keys.join("."), theirs: shownValue(theirs), mine: shownValue(valueAt(after, keys)) })),
                overrule() { seen = found.reduce((all, [keys, theirs]) => withValue(all, keys, theirs), seen); },
            });
        },
    };
}

// { key, title, schema, before, after } for each changed setting.
function changedSettings(declared, key, before, after) {
    const schema = declared?.["x-fields"] ?? declared;

    if (!schema || isSame(before, after)) return [];
    if (typeof after !== "object" || after === null) return [{ key, title: titleOf(key.split(".").pop(), schema), schema, before: before ?? schema.default, after: after ?? schema.default }];
    return Object.keys({ ...before, ...after }).flatMap((name) =>
        changedSettings(schema.properties?.[name] ?? schema.items ?? schema.additionalProperties, `${key}.${name}`, before?.[name], after[name]));
}

// A count, milliseconds or bytes. A word, such as infinity or auto, is no limit.
function limitOf(key, value) {
    const parts = [...String(value).toLowerCase().matchAll(/([\d.]+)\s*([a-z]*)/g)];
    const amount = parts.reduce((sum, [, digits, unit]) => sum + digits * (UNITS[unit] ?? 1), 0);

    return parts.length === 0 || (amount === 0 && OFF_AT_ZERO.test(key)) ? Infinity : amount;
}

// Sentences about the changes. `configKey` is undefined for something new, which has no data yet.
export function consequences(formSchema, configKey, formBefore, formAfter) {
    return changedSettings(formSchema, configKey ?? "", formBefore, formAfter).flatMap(({ key, title, schema, before, after }) => [
        schema["x-unit"] && /^\d+$/.test(after) && after > 0 && `${title} has no unit: ${after} means ${after} ${schema["x-unit"]}.`,
        configKey && LIMITS.test(key) && limitOf(key, after) < limitOf(key, before) && `${title} is lowered from ${before} to ${after}. Data beyond this limit is discarded.`,
        /^actions\.[^.]+\.[^.]+\.enable$/.test(key) && after === false && DISABLED_ACTION,
    ]).filter(Boolean);
}
