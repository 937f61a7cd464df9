// rules.js - the list of rules, and the flow from topics through a rule to its actions.
import { api, get } from "../api.js";
import { breakable, button, card, createLink, destroyButton, duration, h, number, pill } from "../dom.js";
import { loadLocks, lockWithin } from "../locks.js";
import { longTable } from "../lists.js";
import { perSecond, ruleRate } from "../rates.js";
import { readVerdicts, statePill, stateWithReason } from "../verdicts.js";
import { showDeadLetters } from "./dead-letters.js";
import { at, idOf, partLink } from "./integration.js";

export const RULE_COUNTERS = [["Matched", "matched"], ["Passed", "passed"], ["No result", "failed.no_result"], ["Errors", "failed.exception"], ["Not passed on", "actions.failed"],
    ["Discarded", "actions.discarded"]];

export const RULES_MAX = 10000;    // in one answer

const ruleLink = (rule) => h("a", { href: `#${at("rules", rule.id)}` }, rule.id);

// A rule keeps the messages for which it has failed, and each of its actions the records that the target has refused.
const deadLettersOf = (rule, verdicts) => rule.actions.reduce((sum, named) => sum + (verdicts.of("action", String(named)).metrics.failed_records ?? 0), rule.verdict.metrics.dead_letters ?? 0);

async function list(place, [id, part], query) {
    if (part === "dead-letters") return showDeadLetters(place, `rule:${id}`, query);
    if (id !== undefined) return (await import("./rule-editor.js")).editRule(place, id);    // the first view does without it
    const [{ data }, verdicts] = await Promise.all([get("/rules", { limit: RULES_MAX }), readVerdicts("rule", "action"), loadLocks()]);
    const rules = data.sort((a, b) => a.id.localeCompare(b.id, "en", { numeric: true })).map((rule) => ({ ...rule, verdict: verdicts.of("rule", rule.id) }));

    place.append(h("div.bar", {}, createLink("rules/", "Create rule")), card("", longTable([
        ["Rule", (r) => [ruleLink(r), h("div.details", {}, r.description)]], ["Status", (r) => stateWithReason(r.verdict)], ["From", (r) => r.from.map((topic) => h("div", {}, h("code", {}, breakable(topic))))],
        ...RULE_COUNTERS.map(([title, key]) => [title, (r) => number(r.verdict.metrics[key]), "number"]), ["Dead letters", (r) => number(deadLettersOf(r, verdicts)), "number"],
        ["", (r) => lockWithin(`rule_engine.rules.${r.id}`) ? pill("in the file") : [button(place, r.enable ? "Disable" : "Enable", () => api("PUT", at("rules", r.id), { enable: !r.enable }),
            { sure: r.enable && `Disable the rule ${r.id}? Messages that arrive meanwhile do not reach its actions.` }), " ",
            destroyButton(place, "Delete", `Delete the rule ${r.id}?`, "DELETE", at("rules", r.id))]],
    ], rules, "There are no rules.", { path: "rules", query, label: "Name, topic or status", textOf: (r) => `${r.id} ${r.description} ${r.from} ${r.verdict.state}` })));
    return undefined;
}

function actionBox(named, actions) {
    if (typeof named !== "string") return h("div.box", {}, named.function, h("small", {}, named.args?.topic));
    const action = actions.find((a) => idOf(a) === named);

    if (!action) return h("div.box", {}, named, " ", pill("missing", "bad"));
    const { queuing, failed_records: dead } = action.verdict.metrics;

    return h("div.box", {}, partLink("actions", action), " ", statePill(action.verdict),
        h("small", {}, `${perSecond(action.sentRate)} sent, ${number(queuing)} queued${queuing ? ` for ${duration(action.verdict.backlog_age_ms)}` : ""}, ${number(dead)} dead letters`));
}

export function flowRow(rule, actions) {
    const arrow = () => h("span.arrow", { "aria-hidden": "true" }, "→");

    return h("div.flow", {},
        h("div", {}, rule.from.map((topic) => h("div.box", {}, h("code", {}, breakable(topic))))), arrow(),
        h("div.box", {}, ruleLink(rule), " ", statePill(rule.verdict),
            h("small", {}, `${perSecond(ruleRate(rule.id, rule.verdict.metrics))}, ${RULE_COUNTERS.slice(1).map(([title, key]) => `${title.toLowerCase()}: ${number(rule.verdict.metrics[key])}`).join(", ")}`)), arrow(),
        h("div", {}, rule.actions.length ? rule.actions.map((named) => actionBox(named, actions)) : h("div.box", {}, "No action")));
}

export default { rules: list };
