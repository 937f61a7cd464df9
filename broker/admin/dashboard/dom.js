// dom.js - elements from code. What clients named themselves gets into the page as text only, never as HTML.
import { Declined, api, beginAction, isConfirmed, mayChange } from "./api.js";

export { isConfirmed };

export function h(tag, attributes = {}, ...children) {
    const [name, ...classes] = tag.split(".");
    const element = document.createElement(name || "div");

    if (classes.length) element.className = classes.join(" ");
    for (const [key, value] of Object.entries(attributes)) {
        if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
        else if (value === true) element.setAttribute(key, "");
        else if (value !== false && value != null) element.setAttribute(key, value);
    }
    element.append(...children.flat(Infinity).filter((c) => c != null && c !== false));
    return element;
}

// Adds a script or a style sheet to the page, and waits for it.
export function loadFile(tag, attributes) {
    return new Promise((resolve, reject) => document.head.append(h(tag, { ...attributes, onload: resolve, onerror: reject })));
}

export function number(n) {
    return typeof n === "number" ? n.toLocaleString("en", { maximumFractionDigits: 1 }) : n ?? "–";
}

export function when(time) {
    return time ? new Date(time).toLocaleString() : "–";
}

export function duration(ms) {
    const s = Math.floor(ms / 1000);
    const parts = [[Math.floor(s / 86400), "d"], [Math.floor(s / 3600) % 24, "h"], [Math.floor(s / 60) % 60, "min"], [s % 60, "s"]];
    const first = parts.findIndex(([n]) => n > 0);

    return first < 0 ? "0 s" : parts.slice(first, first + 2).filter(([n]) => n > 0).map(([n, unit]) => `${n} ${unit}`).join(" ");
}

export function pill(text, kind = "soft") {
    return h(`span.pill.${kind}`, {}, text);
}

export function problem(error) {
    return h("div.problem", { role: "alert" }, error.message ?? String(error));
}

// A long topic or path breaks after a slash rather than inside a level. Anything but text stays as it is.
export function breakable(content) {
    return typeof content === "string" && /\S{20}/.test(content) ? content.split(/(?<=\/)/).map((part, i) => [i > 0 && h("wbr"), part]) : content;
}

// Only a cell with a long word may break inside words, so that short names stay whole.
function cellContent(content) {
    const element = h("div", {}, breakable(content));

    element.classList.toggle("long", /\S{27}/.test(element.textContent));
    return element;
}

// columns: [title, row => text or element, "number"?]
export function table(columns, rows, nothing) {
    if (!rows.length) return h("p.empty", {}, nothing);
    const cell = (tag, [title, , given], content, kind = given ?? (title ? "" : "actions")) => h(kind ? `${tag}.${kind}` : tag, tag === "th" ? { scope: "col" } : { "data-label": title }, tag === "th" ? content || h("span.unseen", {}, "Actions") : cellContent(content));

    return h("div.table", {}, h("table", {},
        h("thead", {}, h("tr", {}, columns.map((c) => cell("th", c, c[0])))),
        h("tbody", {}, rows.map((row) => h("tr", {}, columns.map((c) => cell("td", c, c[1](row) ?? "–")))))));
}

// A form whose fields are read into an object: empty ones are left out.
export function values(form) {
    return Object.fromEntries([...new FormData(form)].filter(([, value]) => value !== ""));
}

export function field(label, input) {
    if (input.tagName === "SELECT") input.setAttribute("aria-label", label);    // else the options are part of its name
    return h("label.field", {}, label, input);
}

let actions = 0;    // that are running

export const isActing = () => actions > 0;

// Both versions of each field, and the two ways on. Saving again is neither of them.
function conflictBox(conflict, form) {
    const version = (text) => h("span.version", {}, text);

    return h("div.problem", { role: "alert" }, conflict.message,
        table([["Setting", (v) => v.name], ["Their version", (v) => version(v.theirs)], ["Your version", (v) => version(v.mine)]], conflict.versions),
        h("div.bar", {}, h("button.danger", { type: "button", onclick() {
            conflict.overrule();
            form.requestSubmit();
        } }, "Save my version"), h("button", { type: "button", onclick() {
            form.reset();
            again();
        } }, "Keep their version")));
}

// In a form that is not made from a schema, a refusal that names a field marks it, and stands below that form.
function showFailure(place, form, error) {
    const box = error.versions ? conflictBox(error, form) : problem(error);
    const input = error.field && form.elements?.namedItem(error.field);

    if (input?.closest?.("label.field") && form !== place) {
        box.classList.add("refusal");
        form.after(box);
        input.setAttribute("aria-invalid", "true");
        input.focus();
        return;
    }
    place.prepend(box);
    if (!place.querySelector("[aria-invalid]")) box.scrollIntoView({ block: "nearest" });
}

function clearFailure(place) {
    for (const input of place.querySelectorAll("label.field > [aria-invalid]")) input.removeAttribute("aria-invalid");
    for (const box of place.querySelectorAll(":scope > .problem, .refusal")) box.remove();
}

// Runs a handler, shows what went wrong above `place`, and keeps the button from being pressed twice.
export function act(place, run) {
    return async (event) => {
        event.preventDefault();
        const button = event.submitter ?? event.currentTarget;

        clearFailure(place);
        if (button.ariaDisabled === "true") return;
        button.ariaDisabled = "true";    // `disabled` would drop the keyboard focus
        actions++;
        beginAction();
        try {
            await run(event);
        } catch (error) {
            if (!(error instanceof Declined)) showFailure(place, event.target, error);
        }
        actions--;
        button.ariaDisabled = null;
    };
}

// The page that is shown, anew.
export const again = () => dispatchEvent(new Event("hashchange"));

// A button that does something and shows what has become of it. A viewer gets none.
// `sure` is asked before. It may be a function that returns the question, or throws the reason for a refusal.
export function button(place, text, run, { kind = "", sure } = {}) {
    if (!mayChange()) return "";
    return h(kind ? `button.${kind}` : "button", { type: "button", onclick: act(place, async () => {
        if (sure && !confirm(typeof sure === "function" ? await sure() : sure)) return;
        await run();
        again();
    }) }, text);
}

// A button for a request that has a dry run: one dialog has the question, if any, and the server's consequences.
// `body` may be a function that reads it. `next` is the page that follows; by default the same.
export function destroyButton(place, text, question, method, path, { body, next, kind = "danger" } = {}) {
    if (!mayChange()) return "";
    return h(kind ? `button.${kind}` : "button", { type: "button", onclick: act(place, async () => {
        const content = typeof body === "function" ? await body() : body;

        if (question && !await isConfirmed(question, method, path, content)) return;
        await api(method, path, content);
        if (next) goTo(next);
        else again();
    }) }, text);
}

// Disables or enables the object at `path`, whose PUT takes all its settings.
export const enableButton = (place, path, isEnabled, question) => destroyButton(place, isEnabled ? "Disable" : "Enable", question, "PUT", path,
    { kind: "", body: async () => ({ ...await api("GET", path), enable: !isEnabled }) });

// Shows a result that cannot be read again. It stays until the operator leaves the page.
export function announce(element) {
    document.querySelector("main .notices")?.prepend(element);
    element.scrollIntoView({ block: "nearest" });
}

// What is typed into the form is sent, and the page shown anew, unless run() returns false. A viewer does not see the form.
export function submit(place, form, run) {
    form.hidden = !mayChange();
    form.addEventListener("submit", act(place, async () => {
        if (await run(values(form)) === false) return;
        form.reset();
        again();
    }));
}

// A form that puts its fields into the query of the page `path`.
export function searchForm(path, ...fields) {
    const form = h("form.bar", { onsubmit(event) {
        event.preventDefault();
        goTo(`${path}?${new URLSearchParams(values(form))}`);
    } }, fields, h("button.main", {}, "Search"));

    return form;
}

// The attributes of an input for one or more of HOST:PORT.
export const ADDRESSES = { pattern: "([\\w.\\-]+|\\[[0-9A-Fa-f:.]+\\]):\\d{1,5}([ ,]+\\S+:\\d{1,5})*", title: "A host and a port, such as broker.example.com:8883" };

export const choice = (name, options, chosen) => h("select", { name }, options.map((o) => h("option", { selected: o === chosen }, o)));

export function goTo(path) {
    if (location.hash === `#/${path}`) again();
    else location.hash = `#/${path}`;
}

export const card = (title, ...content) => h("section.card", {}, title && h("h2", {}, breakable(title)), content);
export const tile = (name, value) => h("div.tile", {}, h("div.name", {}, name), h("div.value", {}, value));
export const crumbs = (path, title, here) => h("p.crumbs", {}, h("a", { href: `#/${path}` }, title), ` / ${here}`);
export const createLink = (path, text, kind = "button") => mayChange() ? h(`a.${kind}`, { href: `#/${path}` }, text) : "";

// rows: [label, value]. A row without a value is left out.
export function facts(rows) {
    return h("dl", {}, rows.filter(([, value]) => value != null).map(([label, value]) => [h("dt", {}, label), h("dd", {}, breakable(value))]));
}

// A Base64 payload as text, or as hexadecimal if it is not UTF-8. `wholeBytes` is its size before the server cut it.
export function payloadText(base64, wholeBytes = 0) {
    const bytes = Uint8Array.from(atob(base64 ?? ""), (c) => c.charCodeAt(0));
    const isCut = bytes.length < wholeBytes;

    try {
        return new TextDecoder("utf-8", { fatal: true }).decode(bytes, { stream: isCut }) + (isCut ? "…" : "");
    } catch {
        return [...bytes.slice(0, 256)].map((b) => b.toString(16).padStart(2, "0")).join(" ") + (isCut || bytes.length > 256 ? " …" : "");
    }
}

// Replaces the children if they differ, and keeps the keyboard focus at the same position.
export function update(element, ...children) {
    const next = h("div", {}, children);
    const focusable = () => [...element.querySelectorAll("a, button")];
    const focused = focusable().indexOf(document.activeElement);

    element.querySelectorAll("details").forEach((fold, i) => next.querySelectorAll("details")[i]?.toggleAttribute("open", fold.open));
    if (next.childNodes.length === element.childNodes.length && [...next.childNodes].every((node, i) => node.isEqualNode(element.childNodes[i]))) return;
    element.replaceChildren(...next.childNodes);
    focusable()[focused]?.focus({ preventScroll: true });
}

// Runs run(isCurrent) now and then at intervals, and shows its error at the top of `place`. It pauses while the tab is hidden
// and ends with the page. Returns the function that stops it.
export function poll(place, everyMs, run) {
    let isStopped = false;
    let shown;
    let readAt;
    const isCurrent = () => !isStopped && place.isConnected;

    async function round() {
        if (!isCurrent()) return;
        try {
            if (!document.hidden) {
                await run(isCurrent);
                readAt = new Date();
                shown?.remove();
            }
        } catch (error) {
            shown?.remove();
            shown = h("div.problem.outdated", { role: "alert" }, error.message, readAt && ` The figures are from ${readAt.toLocaleTimeString()}.`);
            if (!place.querySelector(":scope > .outdated")) place.prepend(shown);
        }
        setTimeout(round, everyMs);
    }
    place.closest("main")?.classList.add("live");
    round();
    return () => {
        isStopped = true;
        shown?.remove();
    };
}
