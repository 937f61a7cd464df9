// login.js - the login page: a password or single sign-on, and then a second factor if the user has one.
import { api, get, session } from "./api.js";
import { act, again, field, h, loadFile, problem, values } from "./dom.js";

const SIGN_ON_ERRORS = {
    state: "The sign-on took too long, or began in another browser. Try again.",
    provider: "The identity provider refused, or its answer is not valid. The node's log has the reason.",
    access: "Your account has no role in this dashboard.",
    cluster: "The cluster cannot store the sign-on now. Try again.",
};

const QR_MARGIN = 4, QR_PIXELS = 5;    // in modules; for one module
const PAGE_ASKED_FOR = "page-before-sign-on";

let dialog;    // over a page whose login has expired

export const brand = () => h("span.brand", {}, h("img", { src: "icon.svg", alt: "" }), "Mainspring");

function show(run, ...content) {
    const form = h("form.card", {}, h("h1", {}, brand()), content);

    form.addEventListener("submit", act(form, (event) => run(values(form), event)));
    if (dialog?.isConnected) dialog.replaceChildren(form);
    else document.body.replaceChildren(h("main.login", {}, form));
    form.querySelector("input").focus();
    return form;
}

function enter(user, login) {
    const resumes = dialog?.isConnected && user === session.user;

    session.keep(user, login);
    dialog?.remove();
    if (!resumes) again();
}

// A build without Debian's node-qrcode-generator shows no code.
function qrCode(text) {
    const canvas = h("canvas", { role: "img", "aria-label": "QR code", width: 0, height: 0 });

    loadFile("script", { src: "lib/qrcode.js" }).then(() => {
        const code = window.qrcode(0, "M"), pen = canvas.getContext("2d");

        code.addData(text);
        code.make();
        const size = code.getModuleCount();

        canvas.width = canvas.height = (size + 2 * QR_MARGIN) * QR_PIXELS;
        pen.scale(QR_PIXELS, QR_PIXELS);
        pen.fillStyle = "white";
        pen.fillRect(0, 0, canvas.width, canvas.height);
        pen.fillStyle = "black";
        for (let y = 0; y < size; y++) {    // the library's renderTo2dContext() draws a mirror image
            for (let x = 0; x < size; x++) if (code.isDark(y, x)) pen.fillRect(x + QR_MARGIN, y + QR_MARGIN, 1, 1);
        }
    }, () => canvas.remove());
    return canvas;
}

// `secret` is given while the user sets up an authenticator app. send(code) returns the login.
function askForCode(user, secret, send) {
    const link = `otpauth://totp/${encodeURIComponent(`Mainspring:${user}`)}?secret=${secret}&issuer=Mainspring`;

    show(async ({ code }) => enter(user, await send(code)),
        secret && [h("p", {}, "Scan this code with your ", h("a", { href: link }, "authenticator app"), ", or type the key. It is not shown again after your first code."),
            qrCode(link),
            h("code", {}, secret.match(/.{1,4}/g).join(" "))],
        field("Code from your authenticator app", h("input", { name: "code", required: true, inputmode: "numeric", pattern: "[0-9]{6}", autocomplete: "one-time-code" })),
        h("button.main", {}, "Verify"), h("button", { type: "button", onclick: again }, "Back"));
}

async function withPassword(who) {
    const send = (code) => api("POST", "/login", { ...who, mfa_token: code }).catch((error) => {
        throw error.code === "BAD_MFA_TOKEN" ? new Error("The code is wrong or was already used. Wait for the next one.") : error;
    });

    try {
        enter(who.username, await api("POST", "/login", who));
    } catch (error) {
        if (error.code === "BAD_USERNAME_OR_PWD") throw new Error("The user name or the password is wrong.", { cause: error });
        if (error.code !== "BAD_MFA_TOKEN") throw error;
        askForCode(who.username, error.reasons.secret, send);
    }
}

// The code in `meta` is valid only with the cookie of the browser that began the sign-on.
async function finishSignOn(meta) {
    const bytes = Uint8Array.from(atob(meta.replaceAll("-", "+").replaceAll("_", "/")), (c) => c.charCodeAt(0));
    const { code, username, backend } = JSON.parse(new TextDecoder().decode(bytes));
    const answer = await api("POST", "/sso/token_exchange", { code, username, backend });
    const isSetup = answer.action === "mfa_setup";
    const ticket = { username, backend, setup_token: answer.setup_token, verify_token: answer.verify_token };

    if (answer.token) return enter(username, answer);
    const { secret } = isSetup ? await api("POST", "/sso/mfa/setup_info", ticket) : {};

    return askForCode(username, secret, (typed) => api("POST", `/sso/mfa/${isSetup ? "setup" : "verify"}`, { ...ticket, totp_code: typed }));
}

function beginSignOn() {
    sessionStorage.setItem(PAGE_ASKED_FOR, location.hash);
    document.body.appendChild(h("form", { method: "post", action: "/api/v5/sso/login/oidc", hidden: true })).submit();
}

async function showPasswordForm(error) {
    const form = show(withPassword,
        field("User name", h("input", { name: "username", autocomplete: "username", required: true })),
        field("Password", h("input", { name: "password", type: "password", autocomplete: "current-password", required: true })),
        h("button.main", {}, "Log in"));

    if (error) form.prepend(problem(error));
    if ((await get("/sso/running").catch(() => [])).includes("oidc")) form.append(h("button", { type: "button", onclick: beginSignOn }, "Use single sign-on"));
}

// The page stays behind it, with what was typed. Escape closes it, so that the text can be copied.
export function showLoginDialog() {
    if (dialog?.isConnected) return;
    dialog = document.body.appendChild(h("dialog.login", { "aria-label": "Log in again", onclose: (event) => event.target.remove() }));
    dialog.showModal();
    showPasswordForm(new Error("Your login has expired. Log in again to go on with this page."));
}

export function showLogin() {
    const query = new URLSearchParams(location.search);
    const reason = query.get("login_error");

    if (location.search) history.replaceState(null, "", location.pathname + (location.hash || (sessionStorage.getItem(PAGE_ASKED_FOR) ?? "")));
    if (query.has("login_meta")) return finishSignOn(query.get("login_meta")).catch(showPasswordForm);
    return showPasswordForm(Object.hasOwn(SIGN_ON_ERRORS, reason) && new Error(SIGN_ON_ERRORS[reason]));
}
