// ranking.js - orders the entries of the search index for a question: BM25 with weighted headings, stems and synonyms.
const STOP_WORDS = new Set(`a about an and any are as at be by can could do does for from get has have how i if in into is it its mainspring many me much
    my need of on or possible should so support that the their there this to too use using via want was we what when where which why with would you your`.split(/\s+/));
// The words of a group find each other.
const SYNONYMS = `tls ssl mqtts https encrypt; certificate cert x509; mtls mutual; websocket ws wss; add create new; delete remove clear purge;
    change edit modify; maximum max limit largest; size large big; login authentication auth credentials; acl authorization permission;
    restrict deny; user username account; forgot forgotten reset; configuration config conf settings; dashboard ui gui console web;
    docker container podman; kubernetes k8s helm; upgrade update; rollback downgrade; migrate migration move switch; persistent persistence durable;
    lost missing dropped; ban block blacklist; list show see view; memory ram; disk storage; store save keep kept; send forward publish;
    postgresql postgres pgsql timescaledb; mysql mariadb; database db; webhook http; performance benchmark throughput fast; alarm alert;
    lwt testament; ha availability redundancy; sso oidc openid; 2fa mfa totp; javascript typescript nodejs; payload message packet;
    duplicate twice repeated; hardware machine sizing requirements; gateway edge; expire expiry ttl; remote other; fail error;
    outage offline down; buffer queue backlog; folder directory; internet line network; enable setup configure turn activate; debug verbose; detect notify`;
// These say little about the subject of a question.
const WEAK_WORDS = "setup set configure enable turn make work handle run check find broker server mqtt file data";
const WEAK_WEIGHT = 0.5;
const HEADING_WEIGHT = 1.5;
const PAGE_TITLE_WEIGHT = 0.6;
const SYNONYM_WEIGHT = 0.7;
const PREFIX_WEIGHT = 0.5;
const FOLDER_WEIGHTS = { start: 1.15, azure: 0.75, reference: 0.3 };    // first tasks come before special ones, and before references
const PHRASE_BONUS = 0.5;
const NAME_BONUS = 6;
const USUAL_LENGTH = 100;
const MOST_PER_SECTION = 2;

function stem(word) {
    if (word.length <= 3) return word;
    return word.replace(/ie[sd]$/, "y").replace(/([^su])s$/, "$1").replace(/is(e|ed|ation)$/, "ize")
        .replace(/(...)(ing|ed)$/, "$1").replace(/(.....)(ation|ate|at)$/, "$1").replace(/([ct]t|ss)ion$/, "$1")
        .replace(/(...)e$/, "$1").replace(/(..)([a-z])\2$/, "$1$2");
}

function termsOf(text) {
    const words = text.toLowerCase().replace(/can['’]t/g, "cannot").replace(/won['’]t/g, "not").replace(/n['’]t\b/g, " not").replace(/['’]s\b/g, "")
        .replace(/\b(set|back|log|roll|fail|opc)[ -](up|in|back|over|ua)\b/g, "$1$2").match(/[\p{L}\d]+/gu) ?? [];
    const meaningful = words.filter((word) => !STOP_WORDS.has(word));

    return (meaningful.length > 0 ? meaningful : words).map(stem);
}

function analysed(entry) {
    const heading = termsOf(entry.title.replace(/^\d+\. /, ""));
    const body = termsOf(entry.text);
    const counts = new Map();
    const weights = new Map();
    const add = (term, weight) => weights.set(term, (weights.get(term) ?? 0) + weight);

    body.forEach((term) => counts.set(term, (counts.get(term) ?? 0) + 1));
    counts.forEach((count, term) => add(term, 1.5 * count / (count + 0.7 + 0.5 * body.length / USUAL_LENGTH)));
    new Set(heading).forEach((term) => add(term, HEADING_WEIGHT * (0.75 + 0.5 / heading.length)));
    new Set(termsOf(entry.page)).forEach((term) => add(term, PAGE_TITLE_WEIGHT));
    return { entry, weights, sequence: [...heading, "", ...body], folder: entry.location.split("/")[0] };
}

const areNeighbours = (sequence, some, others) => sequence.some((term, i) => some.has(term) && (others.has(sequence[i - 1]) || others.has(sequence[i + 1])));

// Returns a function from a question to the entries that answer it, best first. An entry is { location, page, title, text }.
function searchIn(entries) {
    const all = entries.map(analysed);
    const tasks = all.filter(({ folder }) => folder !== "reference");
    const vocabulary = new Set(all.flatMap(({ weights }) => [...weights.keys()]));
    const weak = new Set(termsOf(WEAK_WORDS));
    const groups = SYNONYMS.split(";").map(termsOf);

    // An unknown word may be one that is still being typed.
    function matcher(term) {
        const longer = vocabulary.has(term) ? [] : [...vocabulary].filter((other) => other.startsWith(term));
        const synonyms = groups.filter((group) => group.includes(term)).flat();
        const forms = [[term, 1], ...synonyms.map((other) => [other, SYNONYM_WEIGHT]), ...longer.map((other) => [other, PREFIX_WEIGHT])];
        const weightIn = ({ weights }) => Math.max(...forms.map(([form, share]) => share * (weights.get(form) ?? 0)));
        const rarity = Math.log(1 + tasks.length / (2 + tasks.filter(weightIn).length)) * (weak.has(term) ? WEAK_WEIGHT : 1);

        return { weightIn, rarity, terms: new Set(forms.map(([form]) => form)) };
    }

    return (question) => {
        const matchers = [...new Set(termsOf(question))].map(matcher);
        const names = question.toLowerCase().match(/\w+(?:[._]\w+)+/g)?.filter((name) => /[a-z]/.test(name)) ?? [];
        const sum = (valueOf) => matchers.reduce((total, m) => total + m.rarity * valueOf(m), 0);
        const listed = new Map();

        function score(item) {
            const relevance = sum((m) => m.weightIn(item)) * sum((m) => m.weightIn(item) > 0);

            if (relevance === 0) return 0;
            return relevance * (1 + PHRASE_BONUS * matchers.slice(1).filter((m, i) => areNeighbours(item.sequence, matchers[i].terms, m.terms)).length)
                * (FOLDER_WEIGHTS[item.folder] ?? 1) * (names.some((name) => item.entry.title.toLowerCase().includes(name)) ? NAME_BONUS : 1);
        }

        return all.map((item) => [score(item), item.entry]).filter(([points]) => points > 0).sort(([a], [b]) => b - a).map(([, entry]) => entry)
            .filter(({ location }) => listed.set(location, (listed.get(location) ?? 0) + 1).get(location) <= MOST_PER_SECTION);
    };
}

Object.assign(globalThis, { searchIn, termsOf });    // for search.js
