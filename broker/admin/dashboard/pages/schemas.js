// schemas.js - the payload schemas of the schema registry.
import { api, get } from "../api.js";
import { button, card, createLink, crumbs, goTo, h, isConfirmed, table } from "../dom.js";
import { NAME_FIELD, schemaForm, schemas, withFields, without } from "../form.js";
import { placeOfSetting } from "../manual.js";

const pathOf = (name) => `/schema_registry/${encodeURIComponent(name)}`;

// The refusal describes the settings as they would be without the schema.
const remove = (name) => isConfirmed(`Delete the schema ${name}?`, "DELETE", pathOf(name)).then((isAgreed) => isAgreed && api("DELETE", pathOf(name))).catch((error) => {
    throw error.status === 400 ? new Error(`${name} is still in use, and was not deleted. Remove its uses first. Without it:\n${error.message}`) : error;
});

async function edit(place, name) {
    const schema = (await schemas()).settings.properties.schema_registry.properties.schemas.additionalProperties;

    place.append(crumbs("schemas", "Schemas", name || "New schema"), schemaForm({
        schema: name ? schema : withFields(schema, { name: NAME_FIELD }), value: name ? without(await get(pathOf(name)), ["name"]) : { type: "json" }, saveText: name ? "Save" : "Create", manual: placeOfSetting("schema_registry"),
        configKey: name ? `schema_registry.schemas.${name}` : undefined,
        reload: name && (async () => without(await get(pathOf(name)), ["name"])),
        save: (settings) => name ? api("PUT", pathOf(name), settings) : api("POST", "/schema_registry", settings), done: () => goTo("schemas"),
    }));
}

async function show(place, [name]) {
    if (name !== undefined) return edit(place, name);
    place.append(h("div.bar.middle", {}, h("span.grow", {}, "Rules, ", h("a", { href: "#/settings/schema_validation" }, "validations"), " and ",
        h("a", { href: "#/settings/message_transformation" }, "transformations"), " refer to schemas by name."), createLink("schemas/", "Create schema")), card("", table([
        ["Name", (s) => h("a", { href: `#/schemas/${encodeURIComponent(s.name)}` }, s.name)], ["Type", (s) => s.type], ["Description", (s) => s.description],
        ["", (s) => button(place, "Delete", () => remove(s.name), { kind: "danger" })],
    ], await get("/schema_registry"), "There are no schemas.")));
    return undefined;
}

export default { schemas: show };
