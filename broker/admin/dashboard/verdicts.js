// verdicts.js - the server's verdicts on rules, actions, listeners, devices and sites (GET /health). No page forms its own.
import { get } from "./api.js";
import { inControlWords } from "./controls.js";
import { h, pill } from "./dom.js";

const COLOURS = { good: "good", warning: "warn", unknown: "warn", bad: "bad", off: "soft" };
const UNKNOWN = { health: "unknown", state: "unknown" };

// One request for these kinds. of(kind, name) is { health, state, reason, node, cause, metrics }. all(kind) lists them, with their `name`.
export async function readVerdicts(...kinds) {
    const rows = await get("/health", kinds.map((kind) => ["kind", kind]));

    return {
        of: (kind, name) => ({ metrics: {}, ...Object.hasOwn(rows[kind] ?? {}, name) ? rows[kind][name] : UNKNOWN }),
        all: (kind) => Object.entries(rows[kind] ?? {}).map(([name, row]) => ({ name, ...row })),
    };
}

// The items of one kind, each with its `verdict`. `items` may be a promise.
export async function withVerdicts(kind, items, nameOf = (item) => item.name) {
    const [all, verdicts] = await Promise.all([items, readVerdicts(kind)]);

    return all.map((item) => ({ ...item, verdict: verdicts.of(kind, nameOf(item)) }));
}

export const colourOf = (verdict) => COLOURS[verdict.health];
export const isTroubled = (verdict) => ["bad", "warning"].includes(verdict.health);
export const reasonOf = ({ node, reason, cause }) => [node && cause !== "dead_letters" && `on ${node}`, reason && inControlWords(reason)].filter(Boolean).join(": ") || undefined;
export const statePill = (verdict) => pill(verdict.state, colourOf(verdict));
export const stateWithReason = (verdict) => [statePill(verdict), reasonOf(verdict) && h("div.details", {}, reasonOf(verdict))];
