// search.js - the manual's search field. build.py writes the index, and ranking.js orders it.
/* global searchIn, termsOf */
const MOST_RESULTS = 15;
const EXCERPT_LENGTH = 200;
const root = new URL(".", document.currentScript.src);
const field = document.getElementById("query");
let loaded;

function result({ location, page, title, text }, terms) {
    const match = terms.map((term) => text.toLowerCase().indexOf(term)).find((at) => at >= 0) ?? 0;
    const rest = text.slice(text.lastIndexOf(" ", match - EXCERPT_LENGTH / 4) + 1);
    const link = Object.assign(document.createElement("a"), { href: new URL(location, root), textContent: title === page ? title : `${title} (${page})` });
    const entry = document.createElement("p");

    entry.append(link, rest.length > EXCERPT_LENGTH ? rest.slice(0, EXCERPT_LENGTH).replace(/ \S*$/, " …") : rest);
    return entry;
}

field.addEventListener("input", async () => {
    loaded ??= fetch(new URL("search_index.json", root)).then((answer) => answer.json()).then(searchIn);
    const search = await loaded;
    const terms = termsOf(field.value);
    const found = search(field.value).slice(0, MOST_RESULTS).map((entry) => result(entry, terms));

    document.getElementById("results").replaceChildren(...found.length || terms.length === 0 ? found : ["No section has any of these words."]);
    window.scrollTo(0, 0);
});
