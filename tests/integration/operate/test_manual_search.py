"""The manual's search answers first questions. The ranking runs in node, without a browser."""
import json
import subprocess
from pathlib import Path

from support.nodes.broker import ROOT

MANUAL = ROOT / "conf/deploy/manual"
ASK = """
const search = searchIn(JSON.parse(require("fs").readFileSync("search_index.json")));
console.log(JSON.stringify(JSON.parse(process.argv[1]).map((question) => search(question).slice(0, 3).map((hit) => hit.location))));
"""


def first_hits(folder, questions):
    subprocess.run([MANUAL / "build.py", "index", folder], check=True, timeout=120)
    found = subprocess.check_output(["node", "-e", (MANUAL / "theme/ranking.js").read_text() + ASK, json.dumps(questions)], cwd=folder, timeout=120)
    return {question: [Path(hit).name.replace(".html", "") for hit in hits] for question, hits in zip(questions, json.loads(found))}


def test_a_question_has_its_answer_among_the_first_three_hits_and_nonsense_has_none(tmp_path):
    answers = dict(line.split(" | ") for line in Path(__file__).with_name("manual_questions.txt").read_text().splitlines()[1:])
    nonsense = ["", "(*[\\", "xyzzy"]
    hits = first_hits(tmp_path, [*answers, *nonsense])
    missed = {question: hits[question] for question, places in answers.items() if not any(hit.startswith(tuple(places.split())) for hit in hits[question])}
    assert len(answers) >= 30 and missed == {}
    assert [hits[text] for text in nonsense] == [[], [], []]
