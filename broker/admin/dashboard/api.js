// api.js - the REST API. The token lives as long as the tab.

// What is wrong with several settings comes as { key: why }.
function said(message) {
    const reasons = typeof message === "object" ? Object.entries(message) : [];

    if (typeof message === "string") return message;
    return reasons.every(([, why]) => typeof why === "string") ? reasons.map((r) => r.join(": ")).join("\n") : JSON.stringify(message, null, 1);
}

export class ApiError extends Error {
    constructor(status, code, message) {
        super(said(message) || code);
        this.status = status;
        this.code = code;
        if (typeof message === "object" && Object.values(message).every((why) => typeof why === "string")) this.reasons = message;
    }
}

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

    if (session.token) headers.Authorization = `Bearer ${session.token}`;
    if (body !== undefined && !(body instanceof FormData)) headers["Content-Type"] = type;
    try {
        const answer = await fetch(`/api/v5${path}`, { method, headers, body, signal });

        answers++;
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

export async function api(method, path, body, type = "application/json") {
    const [answer, text] = await exchange(method, path, body === undefined || body instanceof FormData || type !== "application/json" ? body : JSON.stringify(body), type);
    const missing = answer.headers.get("X-Missing-Nodes");

    if (missing) dispatchEvent(new CustomEvent("missing", { detail: missing }));
    const json = (answer.headers.get("Content-Type") ?? "").startsWith("application/json");
    const content = text && json ? JSON.parse(text) : text;

    if (answer.ok) return content;
    if (answer.status === 401 && session.token && path !== "/login") {
        session.forget();
        dispatchEvent(new Event("hashchange"));
    }
    throw new ApiError(answer.status, content.code ?? answer.status, content.message ?? (content || answer.statusText));
}

export const get = (path, query) => api("GET", path + (query ? `?${new URLSearchParams(query)}` : ""));

// Saves an answer as a file. A plain link would not carry the token.
export async function download(path, filename) {
    const answer = await send("GET", path, undefined, "*/*");

    if (!answer.ok) throw new ApiError(answer.status, answer.status, await answer.text());
    const url = URL.createObjectURL(await answer.blob());

    Object.assign(document.createElement("a"), { href: url, download: filename }).click();
    setTimeout(() => URL.revokeObjectURL(url), 60000);
}

// What this node's API has within the user's scopes: pages for anything else are not offered.
export async function learn() {
    const me = await get("/whoami");

    sessionStorage.setItem("role", me.role);
    built = me.routes ? new Set(me.routes) : null;    // during an upgrade, an older node may answer: everything is offered
    if (me.backend === "oidc") built?.delete("POST /users/{username}/change_pwd");
}

export const has = (row) => !built || built.has(row);

// Names of all nodes, where there are several: a page can then be about one of them.
export async function severalNodes() {
    const nodes = has("GET /nodes") ? await get("/nodes") : [];

    return nodes.length > 1 ? nodes.map((n) => n.node) : [];
}
