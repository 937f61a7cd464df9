// api.js - the REST API. The token lives as long as the tab.
import { inControlWords } from "./controls.js";

// What is wrong with several settings comes as { key: why }.
function said(message) {
    const reasons = typeof message === "object" ? Object.entries(message) : [];

    if (typeof message === "string") return message;
    return reasons.every(([, why]) => typeof why === "string") ? reasons.map((r) => r.join(": ")).join("\n") : JSON.stringify(message, null, 1);
}

const NAME_TAKEN = "This name is taken. Choose another, or edit the one that exists.";

// The API keeps EMQX's wording for scripts. These are the sentences for people.
const SENTENCES = [
    [/^(username_already_exists|name_already_exists|Already Exist)$/, NAME_TAKEN],
    [/^already_started$/, "This node is draining already. Stop that drain first."],
    [/^no_nodes_to_evacuate_to$/, "No other node can take the clients. Fill in Redirect to."],
    [/^who: not a value of that kind$/, "The value does not fit the type. Give an IP address, a network such as 10.0.0.0/8, or a regular expression, as the type says."],
    [/^\{"as":.*/, "This ban exists already. Delete it first to change it."],
    [/^(NOT_FOUND|Not Found)$/, "This no longer exists. Go back to the list."],
    [/^Cannot delete (connector )?while .*/, "This is still in use. Remove it from these first:"],
    [/^(.*: )?not ready, try again$/, "The node cannot do this now: it is starting, or its cluster has no quorum. Overview names the cause. Try again afterwards."],
    [/^data_retention_period: /, "Retention: "],
    [/^authorization\.sources: file: rules:(\d+): /, "rules: Line $1: "],
    [/on node .* cannot listen at .*Address already in use$/, "$&. Choose another port. If nodes share a host, give each its own address for this listener in its configuration file."],
    [/\b(connectors|actions|sources)\.\w+\.probe_of_api(\.|: )/g, ""],
];

function explained({ message, actions = [], sources = [], rules = [] }) {
    const users = Object.entries({ action: actions, source: sources, rule: rules }).flatMap(([kind, names]) => names.map((name) => `${kind} ${name}`));

    if (typeof message !== "string") return message;
    return SENTENCES.reduce((text, [raw, sentence]) => text.replace(raw, sentence), message) + (users.length ? ` ${users.join(", ")}.` : "");
}

export class ApiError extends Error {
    constructor(status, code, message) {
        super(inControlWords(said(message)) || code);
        this.status = status;
        this.code = code;
        if (typeof message === "object" && Object.values(message).every((why) => typeof why === "string")) this.reasons = message;
    }
}

// The user has answered a question with no. act() shows nothing for it.
export class Declined extends Error {}

let dryRuns = [];    // patterns of the requests that the server can try, such as "PUT /rules/r1"
let built = null;    // "GET /clients"; null: not known

export const session = {
    get token() { return sessionStorage.getItem("token"); },
    get user() { return sessionStorage.getItem("user"); },
    get role() { return sessionStorage.getItem("role"); },
    keep(user, { token, role }) {
        sessionStorage.setItem("token", token);
        sessionStorage.setItem("user", user);
        sessionStorage.setItem("role", role);
    },
    forget() { sessionStorage.clear(); },
};

// A viewer may only read, so pages offer a viewer nothing else.
export const mayChange = () => session.role === "administrator";

const SILENCE_MS = 4000;    // a read fails at most three of these after the node's last answer
let answers = 0;    // so far, to any request
let probe = null;

let tags = new Map();    // path → ETag of what the current action has read
let doubts = [];    // of the page, for the question before the current action's next change
let agreed = new Set();    // the requests and sentences that the user has confirmed in the current action
let missing = { atMs: -1 };
let importWarnings = "";

// From here on, a change of a path is sent with If-Match if that path has been read.
export function beginAction() {
    tags = new Map();
    doubts = [];
    agreed = new Set();
}

// Adds sentences to the question before the next change.
export function askWithNextChange(sentences) {
    doubts = sentences;
}

// The nodes that an answer last had to do without, and when.
export const lastMissing = () => missing;

// What the last import did not take as it stood. It is returned once.
export function takeImportWarnings() {
    const all = importWarnings.split(/, (?=line \d+: )/).filter(Boolean);

    importWarnings = "";
    return all;
}

const resourceOf = (path) => path.split("?")[0];
// A browser would resolve a name that is "." or ".." to another path. The API takes it with "=" in front.
const urlOf = (path) => `/api/v5${path.replace(/\/(\.\.?)(?=[/?]|$)/g, "/=$1")}`;
const noAnswer = () => new ApiError(0, "NO_ANSWER", "The node does not answer. Is it running?");

// A read may take long while the node answers others. After SILENCE_MS without any answer, a probe gets as long again.
function watchRead() {
    const controller = new AbortController();
    let seen = answers;
    const timer = setInterval(async () => {
        const before = seen;

        seen = answers;
        if (answers !== before) return;
        probe ??= send("GET", "/whoami", undefined, undefined, AbortSignal.timeout(SILENCE_MS)).catch(() => null).finally(() => { probe = null; });
        await probe;
        if (answers === before) controller.abort();
    }, SILENCE_MS);

    return { signal: controller.signal, stop: () => clearInterval(timer) };
}

// The answer as it comes; `body` is text or FormData.
export async function send(method, path, body, type = "application/json", signal = undefined) {
    const headers = { Accept: type };
    const [read, resource] = [tags, resourceOf(path)];

    if (method !== "GET" && read.has(resource)) headers["If-Match"] = read.get(resource);
    if (session.token) headers.Authorization = `Bearer ${session.token}`;
    if (body !== undefined && !(body instanceof FormData)) headers["Content-Type"] = type;
    try {
        const answer = await fetch(urlOf(path), { method, headers, body, signal });

        answers++;
        if (answer.headers.has("ETag")) read.set(resource, answer.headers.get("ETag"));
        else if (!path.endsWith("dry_run=true")) read.delete(resource);
        return answer;
    } catch {
        throw noAnswer();
    }
}

async function exchange(method, path, body, type) {
    const watch = method === "GET" ? watchRead() : null;

    try {
        const answer = await send(method, path, body, type, watch?.signal);

        return [answer, await answer.text()];
    } catch {
        throw noAnswer();
    } finally {
        watch?.stop();
    }
}

async function request(method, path, body, type = "application/json") {
    const [answer, text] = await exchange(method, path, body === undefined || body instanceof FormData || type !== "application/json" ? body : JSON.stringify(body), type);

    if (answer.headers.has("X-Missing-Nodes")) missing = { nodes: answer.headers.get("X-Missing-Nodes"), atMs: Date.now() };
    if (answer.ok && answer.headers.has("X-Import-Warning")) importWarnings = answer.headers.get("X-Import-Warning");
    const json = (answer.headers.get("Content-Type") ?? "").startsWith("application/json");
    const content = text && json ? JSON.parse(text) : text;

    for (const key of ["warnings", "consequences"].filter((name) => Array.isArray(content?.[name]))) content[key] = content[key].map((one) => typeof one === "string" ? inControlWords(one) : one);
    if (answer.ok) return content;
    if (answer.status === 401 && session.token && path !== "/login") {
        dispatchEvent(new Event("login-expired"));
        throw new ApiError(401, content.code, method === "GET" ? "Your login has ended. Log in again." : "Your login has expired, and nothing was changed. Log in, and try again.");
    }
    if (answer.status === 412) throw new ApiError(412, content.code, "Somebody else has just changed this, so nothing was saved. Try again.");
    throw Object.assign(new ApiError(answer.status, content.code ?? answer.status, explained(content) ?? (content || answer.statusText)), { field: /^(\w+): /.exec(content.message)?.[1] });
}

// What the server says that this request would delete, break or open, as sentences. It throws if the request would be refused.
export async function consequencesOf(method, path, body, type = undefined) {
    return (await request(method, `${path}${path.includes("?") ? "&" : "?"}dry_run=true`, body, type)).consequences;
}

// Asks the question, followed by the consequences that the server names for this request. { ifAny } is asked only if there are some.
export async function isConfirmed(question, method, path, body) {
    const sentences = await consequencesOf(method, path, body);
    const isAgreed = (question.ifAny && sentences.length === 0) || confirm([question.ifAny ?? question, ...sentences].join(" "));

    if (isAgreed) for (const text of [`${method} ${path}`, ...sentences]) agreed.add(text);
    return isAgreed;
}

async function askBeforeHarm(method, path, body, type) {
    const isTried = !agreed.has(`${method} ${path}`) && dryRuns.some((pattern) => pattern.test(`${method} ${resourceOf(path)}`));
    const sentences = [...doubts.splice(0), ...isTried ? await consequencesOf(method, path, body, type) : []].filter((text) => !agreed.has(text));

    if (sentences.length && !confirm([...sentences, method === "DELETE" ? "Delete?" : "Save?"].join("\n\n"))) throw new Declined();
    for (const text of sentences) agreed.add(text);
}

// These answers are results, which their pages show with their warnings.
const SHOWN_BY_PAGE = /^\/(rule_test|devices_import|admit|data\/)/;

// A change goes one way: the server tries it, the user confirms any consequences, it is sent, and new warnings are shown.
export async function api(method, path, body, type = undefined) {
    if (method === "GET" || SHOWN_BY_PAGE.test(path)) return request(method, path, body, type);
    await askBeforeHarm(method, path, body, type);
    const answer = await request(method, path, body, type);
    const warnings = (answer?.warnings ?? []).filter((text) => ![...agreed].some((seen) => seen.toLowerCase().includes(text.toLowerCase())));

    if (warnings.length) alert(["Saved, with these warnings:", ...warnings].join("\n\n"));
    return answer;
}

export const get = (path, query) => api("GET", path + (query ? `?${new URLSearchParams(query)}` : ""));

// Saves an answer as a file. A plain link would not carry the token.
export async function download(path, filename) {
    const answer = await send("GET", path, undefined, "*/*");

    if (!answer.ok) throw new ApiError(answer.status, answer.status, await answer.text());
    saveBlob(await answer.blob(), filename);
}

export function saveBlob(blob, filename) {
    const url = URL.createObjectURL(blob);

    Object.assign(document.createElement("a"), { href: url, download: filename }).click();
    setTimeout(() => URL.revokeObjectURL(url), 60000);
}

// What this node's API has within the user's scopes: pages for anything else are not offered.
export async function learn() {
    const me = await get("/whoami");

    sessionStorage.setItem("role", me.role);
    built = new Set(me.routes);
    dryRuns = (me.dry_runs ?? []).map((route) => new RegExp(`^${route.replace(/\{\w+\}/g, "[^/]+")}$`));
    if (me.backend === "oidc") built.delete("POST /users/{username}/change_pwd");
}

export const has = (row) => !built || built.has(row);

// For a part of a page that the user's scopes may not include: `otherwise` stands for its answer then.
export const getOr = async (otherwise, path, query) => has(`GET ${path}`) ? get(path, query) : otherwise;

// Names of all nodes, where there are several: a page can then be about one of them.
export async function severalNodes() {
    const nodes = has("GET /nodes") ? await get("/nodes") : [];

    return nodes.length > 1 ? nodes.map((n) => n.node) : [];
}
