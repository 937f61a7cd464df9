// new-action.js - a dialog that creates an action, and its connector if necessary, while the rule editor stays open.
import { get } from "../api.js";
import { act, h } from "../dom.js";
import { formByChoice, schemas } from "../form.js";
import { mayDiscard } from "../unsaved.js";
import { partForm, typeChoices } from "./integration.js";

// A copy of the schema in which the Parquet columns know the rule's result.
function withResult(schema, result) {
    return JSON.parse(JSON.stringify(schema), (key, field) => key === "def" ? { ...field, "x-result": result } : field);
}

// `result` is that of the rule's test, if there is one. created(action) runs when the action exists.
export async function openActionDialog(place, result, created) {
    const [types, connectors] = await Promise.all([schemas(), get("/connectors")]);
    const dialog = h("dialog", { "aria-label": "New action", onclose: () => dialog.remove(), oncancel: (event) => mayDiscard(dialog) || event.preventDefault() });

    function steps(type) {
        const holder = h("div");

        function showConnector() {
            holder.replaceChildren(h("h3", {}, "First, the connector that reaches the server"),
                partForm("connectors", type, types.connectors[type], connectors, { created(connector) {
                    connectors.unshift(connector);
                    showAction();
                    holder.querySelector("input").focus();
                } }));
        }

        function showAction() {
            holder.replaceChildren(h("div.bar.middle", {}, h("h3.grow", {}, "The action"),
                h("button", { type: "button", onclick: act(holder, () => mayDiscard(holder) && showConnector()) }, "New connector")),
            partForm("actions", type, withResult(types.actions[type], result), connectors, { created(action) {
                created(action);
                dialog.close();
            } }));
        }
        (connectors.some((c) => c.type === type) ? showAction : showConnector)();
        return holder;
    }

    dialog.append(h("div.bar.middle", {}, h("h2.grow", {}, "New action"), h("button", { type: "button", onclick: () => mayDiscard(dialog) && dialog.close() }, "Cancel")),
        formByChoice("Type", typeChoices(types.actions), steps, connectors.find((c) => types.actions[c.type])?.type ?? "http"));
    place.append(dialog);
    dialog.showModal();
    dialog.querySelector("select").focus();
}
