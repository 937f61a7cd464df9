// app.js - logging in, the frame around the pages, and which page is shown.
//
//   #/clients?like_clientid=press  ──►  pages/clients.js: show(place, rest of the path, query) ──► function that ends it
import { api, has, learn, mayChange, session } from "./api.js";
import { h, problem } from "./dom.js";
import { brand, showLogin, showLoginDialog } from "./login.js";
import { hideLinksWithoutManual, manualLink, placeOfPage } from "./manual.js";
import { loadPage, menu } from "./menu.js";
import { carryOver, hasWork, keepCurrent } from "./refresh.js";
import { mayLeave } from "./unsaved.js";

const isOffered = (page) => has(page.needs) && (!page.adminOnly || mayChange());

let end = () => {};
let turn = 0;    // of route(): a page may be left before it has come
let shownHash;
let knownFor;    // the token for which learn() has run

function theme(next) {
    const order = ["system", "light", "dark"];
    const now = localStorage.getItem("theme") ?? "system";
    const chosen = next ? order[(order.indexOf(now) + 1) % 3] : now;

    localStorage.setItem("theme", chosen);
    if (chosen === "system") delete document.documentElement.dataset.theme;
    else document.documentElement.dataset.theme = chosen;
    return chosen;
}

async function logOut() {
    if (!mayLeave()) return;
    try {
        await api("POST", "/logout", { username: session.user });
    } finally {
        session.forget();
        showLogin();
    }
}

const emptyPage = (page) => h("main", { id: "content", tabindex: "-1" },
    h("div.heading", {}, h("h1", {}, page.title), h("small.age"), manualLink(placeOfPage(page.path), "Help")), h("div.notices", { role: "status" }));

function frame(current) {
    const group = ([title, pages]) => h("details", { open: pages.includes(current) }, h("summary.group", {}, title),
        pages.filter(isOffered).map((page) => h("a.item", { href: `#/${page.path}`, "aria-current": page === current && "page" }, page.title)));
    const side = h("nav.side", { "aria-label": "Pages" },
        h("div.top", {}, brand(), h("button.menu", { onclick: () => side.classList.toggle("open") }, "Menu")),
        Object.entries(menu).filter(([, pages]) => pages.some(isOffered)).map(group),
        h("div.foot", {}, `${session.user} (${session.role})`,
            manualLink(""),
            h("a", { href: "/api-docs" }, "API"),
            h("button", { onclick: logOut }, "Log out"),
            h("button", { onclick: (e) => { e.target.textContent = `Theme: ${theme(true)}`; } }, `Theme: ${theme(false)}`)));
    const place = emptyPage(current);

    document.body.replaceChildren(h("a.skip", { href: "#content", onclick: (e) => { e.preventDefault(); document.querySelector("main").focus(); } }, "Skip to content"),
        h("div.frame", {}, side, place));
    return place;
}

async function route() {
    const mine = ++turn;

    end();
    end = () => {};
    if (!session.token) return showLogin();
    if (knownFor !== session.token) {
        try {
            await learn();
        } catch (error) {
            if (session.token) document.body.replaceChildren(h("div.login", {}, problem(error)));
            return undefined;
        }
        knownFor = session.token;
    }
    const [path, query = ""] = location.hash.replace(/^#\/?/, "").split("?");
    const [name, ...rest] = path.split("/");
    const offered = Object.values(menu).flat().filter(isOffered);
    const page = offered.find((p) => p.path === name || p.formerPath === name) ?? offered[0] ?? menu.Monitoring[0];
    const before = shownHash === location.hash && document.querySelector("main#content");
    const place = frame(page);
    const show = async (into) => (await loadPage(page))(into, rest.map(decodeURIComponent), Object.fromEntries(new URLSearchParams(query)));
    const readAtMs = Date.now();

    shownHash = location.hash;
    document.title = `${page.title} – Mainspring`;
    place.ariaBusy = "true";
    if (before) carryOver(before, place);    // the results at once: the page may fail to load
    try {
        const stop = await show(place);

        if (stop) place.classList.add("live");
        if (mine === turn) end = stop ?? end;
        else stop?.();
    } catch (error) {
        place.append(problem(error));
    }
    if (before) carryOver(before, place);
    place.removeAttribute("aria-busy");
    keepCurrent(place, readAtMs, async () => {
        const fresh = emptyPage(page);

        await show(fresh);
        return fresh;
    });
    return undefined;
}

addEventListener("login-expired", () => {
    const place = document.querySelector("main#content");

    if (place && hasWork(place)) return showLoginDialog();
    session.forget();
    return route();
});
addEventListener("hashchange", () => mayLeave() && route());
theme(false);
hideLinksWithoutManual();
route();
