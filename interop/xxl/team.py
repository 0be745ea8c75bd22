"""Migrates a team from XXL-JOB: its database, its schedules, its scripts, its alarms and a workflow.

Usage: team.py DIWAN DIRECTORY. DIRECTORY has MariaDB's socket and the mail server's certificate.
"""
import email
import email.policy
import http.client
import json
import queue
import ssl
import subprocess
import sys
import time
import urllib.parse
from pathlib import Path

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "testkit/python"))
from testkit import eventually

DIWAN, DIRECTORY = sys.argv[1], Path(sys.argv[2])
MARIADB = ["--no-defaults", f"--socket={DIRECTORY}/db/sock", "-u", "root"]
URL = "mysql://reader:p%40ss%2Fword@127.0.0.1:3399/xxl_job"
TEXT = 'it\'s "quoted"); -- \\ /* 🧾 */\nINSERT INTO x;'


def diwan(*arguments, code=0, stdin=""):
    done = subprocess.run([DIWAN, *map(str, arguments)], input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == code, (arguments, done.stdout, done.stderr)
    return done.stdout if code == 0 else done.stderr


def request(port, method, path, body=None, headers=None):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=20)
    connection.request(method, path, body, headers or {})
    response = connection.getresponse()
    return response, json.load(response)


def api(method, path, body=None, status=200):
    response, result = request(8790, method, "/job/v1/" + urllib.parse.quote(path, "/?=&"), body and json.dumps(body))
    assert response.status == status, (path, result)
    return result


def finished_runs(job, count=1):
    def is_finished(runs):
        return len(runs) >= count and all(run["state"] not in ("DECIDED", "RUNNING") for run in runs)

    return eventually(f"the runs of {job} finish", lambda: api("GET", f"runs?limit=1000&job={job}")["runs"], is_finished)


def dump(*options):
    return subprocess.check_output(["mariadb-dump", *MARIADB, *options, "xxl_job"])


def migrate(source, *options, code=0):
    if isinstance(source, bytes):
        (DIRECTORY / "dump.sql").write_bytes(source)
        source = DIRECTORY / "dump.sql"
    return diwan("migrate", "xxl-job", "--from", source, "--zone", "Asia/Shanghai", *options, code=code)


def every_kind_of_dump_equals_the_database():
    subprocess.run(["mariadb", *MARIADB], input=Path(__file__).with_name("schema.sql").read_bytes(), check=True)
    expected = json.loads(migrate(URL, "--dry-run", "--json"))
    assert [job["id"] for job in expected["jobs"]] == list(range(1001, 1008)), expected
    for part in ["4040", "expired", "User ann", "@jobs/java2", "xxl_job_log"]:
        assert any(part in note for note in expected["notes"]), (part, expected["notes"])
    options = ["--compact", "--skip-extended-insert", "--complete-insert", "--skip-quote-names"]
    dumps = [dump(option) for option in [*options, "--databases", "--replace", "--insert-ignore"]]
    dumps.append(dump("--compatible=ansi", "--default-character-set=utf8mb4"))
    for one in [*dumps, b"\xef\xbb\xbf" + dump().replace(b"\n", b"\r\n")]:
        assert json.loads(migrate(one, "--dry-run", "--json")) == expected, one
        jobs = json.loads(diwan("job", "import", DIRECTORY / "dump.sql", "--dry-run"))
        assert jobs[4]["params"] == TEXT, jobs[4]


def a_bad_source_is_named_and_changes_nothing():
    before, whole = api("GET", "jobs")["total"], dump()
    for source, part in [
        (whole[:whole.index(b"no ledger")], "line "),
        (whole.decode().encode("utf-16"), "UTF-16"),
        (dump("--default-character-set=gbk"), "UTF-8"),
        (whole.replace(b"'FIRST'", b"'NEAREST'"), "id 1001"),
        (whole.replace(b"'* * * * * ?'", b"'61 * * * * ?'"), "1001"),
        (URL.replace("word", "wrong"), "Access denied"),
    ]:
        error = migrate(source, code=1)
        assert part in error and "p%40ss" not in error, error
    assert api("GET", "jobs")["total"] == before


def each_due_time_runs_once_from_the_chosen_instant():
    migrate(URL, "--paused")
    assert not api("GET", "runs?job=每秒结算")["runs"]
    start = (int(time.time()) - 8) * 1000
    diwan("job", "resume", "--all", "--from", time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(start / 1000)))
    eventually("the scheduled runs", lambda: api("GET", "runs?job=每秒结算")["runs"], lambda runs: len(runs) > 11)
    diwan("job", "pause", "--all")
    for job, first, period in [("每秒结算", start, 1000), ("poll", start + (start + 1000) % 2000, 2000)]:
        runs = finished_runs(job)
        assert [run["due"] for run in runs] == list(range(first, first + len(runs) * period, period)), (start, runs)
        assert {run["state"] for run in runs} == {"SUCCEEDED"}, runs
    assert not api("GET", "runs?job=stopped")["runs"]


def imported_text_scripts_and_children_run():
    diwan("job", "trigger", "text", "--wait", "30s")
    assert finished_runs("text")[0]["message"] == TEXT
    run = finished_runs("script")[0]
    eventually("the log of the run", lambda: diwan("job", "log", run["id"]), lambda log: "shard 0;" in log)


def an_alarm_arrives_by_email():
    messages = queue.Queue()

    class Inbox:
        async def handle_DATA(self, _server, _session, envelope):  # noqa: N802
            messages.put(email.message_from_bytes(envelope.content, policy=email.policy.default))
            return "250 OK"

    def authenticate(_server, _session, _envelope, _mechanism, login):
        return AuthResult(success=(login.login, login.password) == (b"diwan@example.com", b"stamp"))

    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(DIRECTORY / "mail.pem", DIRECTORY / "mail.key")
    server = Controller(Inbox(), hostname="127.0.0.1", port=2525, server_hostname="localhost", tls_context=context,
                        require_starttls=True, auth_required=True, authenticator=authenticate)
    # The first attempt finds no server.
    diwan("job", "trigger", "对账", "--wait", "30s", code=1)
    server.start()
    received = [messages.get(timeout=40) for _ in range(2)]
    server.stop()
    assert sorted(message["To"] for message in received) == ["ann@example.com", "bob@example.com"]
    assert received[0]["Subject"] == "Job 对账: FAILED" and "no ledger" in received[0].get_content(), received[0]


class Script:
    """A client of XXL-JOB's web API."""

    def __init__(self, prefix, login, user):
        self.prefix, self.cookie = prefix, ""
        assert self.send("/jobinfo/pageList")[0].status == 302
        assert self.send(login, userName=user, password="wrong")[1]["code"] == 500
        self.cookie = self.send(login, userName=user, password="long password")[0].getheader("Set-Cookie").split(";")[0]

    def send(self, route, **form):
        headers = {"Cookie": self.cookie, "Content-Type": "application/x-www-form-urlencoded"}
        return request(8080, "POST", self.prefix + route, urllib.parse.urlencode(form), headers)

    def __call__(self, route, code=200, **form):
        result = self.send(route, **form)[1]
        assert result.get("code", 200) == code, (route, result)
        return result


def a_script_for_release_2_manages_the_jobs_of_its_application():
    diwan("config", "user", "put", "ann", stdin="long password")
    diwan("config", "user", "grant", "ann", "@jobs/java2", "--write")
    call = Script("/xxl-job-admin", "/login", "ann")
    assert call.cookie.startswith("XXL_JOB_LOGIN_IDENTITY=")
    (group,) = call("/jobgroup/pageList", start=0, length=10)["data"]
    assert (group["id"], group["title"], group["registryList"]) == (501, "结算", ["http://127.0.0.1:9992/"]), group
    job = {"jobGroup": 501, "jobDesc": "报表 <b>", "author": "ann", "scheduleType": "CRON", "scheduleConf": "0 0 2 * * ?",
           "glueType": "BEAN", "executorHandler": "tick", "executorRouteStrategy": "FIRST",
           "misfireStrategy": "DO_NOTHING", "executorBlockStrategy": "SERIAL_EXECUTION"}
    number = int(call("/jobinfo/add", tenant="ignored", **job)["content"])
    assert number > 1007
    call("/jobinfo/start", id=number)
    (row,) = call("/jobinfo/pageList", jobGroup=501, triggerStatus=1, jobDesc="报表", start=0, length=10)["data"]
    assert (row["id"], row["jobDesc"], row["triggerNextTime"] % 86_400_000) == (number, "报表 <b>", 18 * 3_600_000), row
    row = {key: value for key, value in row.items() if value is not None}
    call("/jobinfo/update", **row | {"scheduleConf": "0 0 3 * * ?"})
    call("/jobinfo/trigger", id=number, executorParam="<i>", addressList="http://127.0.0.1:9992/")
    runs = eventually("a successful run", lambda: call("/joblog/pageList", jobId=number, logStatus=1, start=0), lambda page: page["data"])
    assert (runs["recordsTotal"], runs["data"][0]["handleCode"]) == (1, 200), runs
    log = call("/joblog/logDetailCat", logId=runs["data"][0]["id"], fromLineNum=1)["content"]
    assert "tick &lt;i&gt;" in log["logContent"], log
    call("/joblog/clearLog", jobGroup=501, jobId=number, type=9)
    assert call("/joblog/pageList", jobId=number, start=0)["recordsTotal"] == 0
    call("/jobinfo/stop", id=number)
    call("/jobinfo/remove", id=number)
    call("/jobinfo/start", 500, id=number)
    # The user has no access to other applications, or to other addresses.
    call("/jobinfo/trigger", 500, id=1002)
    call("/jobinfo/add", 500, **job | {"jobGroup": 502})
    call("/jobinfo/trigger", 500, id=1005, addressList="http://127.0.0.1:9991/")
    call("/jobgroup/save", 500, appname="other", title="other", addressType=0)
    assert api("GET", "jobs/poll")["id"] == 1002
    call("/logout")
    assert call.send("/jobinfo/pageList")[0].status == 302


def a_script_for_release_3_manages_groups_and_kills_a_run():
    diwan("user", "put", "bob", "--role", "operator", stdin="long password")
    call = Script("", "/auth/doLogin", "bob")
    call("/jobgroup/insert", appname="by-hand", title="by hand", addressType=1, addressList="http://127.0.0.1:9991/")
    (group,) = call("/jobgroup/pageList", offset=0, pagesize=10, appname="by-hand")["data"]["data"]
    number = call("/jobinfo/insert", jobGroup=group["id"], jobDesc="slow", author="bob", scheduleType="NONE",
                  glueType="BEAN", executorHandler="sleep")["data"]
    call("/jobinfo/trigger", id=number, executorParam=60_000)
    page = eventually("a running job", lambda: call("/joblog/pageList", jobId=number, logStatus=3)["data"], lambda page: page["total"])
    call("/joblog/logKill", id=page["data"][0]["id"])
    assert finished_runs("slow")[0]["state"] == "KILLED"
    call("/jobgroup/delete", 500, **{"ids[]": group["id"]})
    call("/jobinfo/delete", **{"ids[]": number})
    call("/jobgroup/delete", **{"ids[]": group["id"]})
    assert len(call("/jobinfo/nextTriggerTime", scheduleType="FIX_RATE", scheduleConf=5)["data"]) == 5


def a_workflow_passes_results_and_waits_for_an_operator():
    for name, app, handler in [("a", "java2", "echo"), ("b", "java3", "echo"), ("c", "rust", "echo"), ("d", "rust", "flaky")]:
        api("PUT", f"jobs/step-{name}", {"app": app, "handler": handler})
    steps = [
        {"name": "first", "job": "step-a", "params": "month ${input}"},
        {"name": "left", "job": "step-b", "after": ["first"]},
        {"name": "right", "job": "step-c", "after": ["first"], "params": "right of ${first}"},
        {"name": "never", "job": "step-a", "after": ["left"], "when": {"step": "left", "equals": "other"}},
        {"name": "join", "job": "step-a", "after": ["left", "right"]},
        {"name": "sign-off", "approval": True, "after": ["join"]},
        {"name": "last", "job": "step-d", "after": ["sign-off"], "params": "once"},
    ]
    for invalid, part in [
        ([steps[0] | {"after": ["left"]}, steps[1]], "cycle"),
        ([steps[0] | {"job": "missing"}], "missing"),
        ([{"name": f"s{index}", "job": "step-a"} for index in range(10_000)], "500"),
    ]:
        error = diwan("job", "put", "-", stdin=json.dumps({"name": "month-end", "steps": invalid}), code=1)
        assert part in error, error
    diwan("job", "put", "-", stdin=json.dumps({"name": "month-end", "steps": steps}))
    run = api("POST", "jobs/month-end/trigger", {"params": "12"})["id"]

    def wait_for(name, state):
        def read():
            return {one["step"]["name"]: one for one in api("GET", f"runs/{run}/steps")["steps"]}

        # A run has no steps until the leader has started it.
        return eventually(f"the step {name} is {state}", read, lambda steps: name in steps and steps[name]["state"] == state)

    found = wait_for("sign-off", "AWAITING_APPROVAL")
    assert json.loads(found["join"]["result"]) == {"left": "month 12", "right": "right of month 12"}, found
    assert (found["never"]["state"], found["last"]["state"]) == ("NOT_SELECTED", "WAITING"), found
    diwan("job", "step", "approve", run, "sign-off")
    wait_for("last", "FAILED")
    assert finished_runs("month-end")[0]["state"] == "FAILED"
    diwan("job", "step", "resume", run)
    assert [step["starts"] for step in wait_for("last", "SUCCEEDED").values() if step["run"]] == [1, 1, 1, 1, 2]
    assert [one["state"] for one in finished_runs("month-end")] == ["SUCCEEDED"]


failures = 0
for scenario in [
    every_kind_of_dump_equals_the_database,
    a_bad_source_is_named_and_changes_nothing,
    each_due_time_runs_once_from_the_chosen_instant,
    imported_text_scripts_and_children_run,
    an_alarm_arrives_by_email,
    a_script_for_release_2_manages_the_jobs_of_its_application,
    a_script_for_release_3_manages_groups_and_kills_a_run,
    a_workflow_passes_results_and_waits_for_an_operator,
]:
    try:
        scenario()
        print("ok", scenario.__name__, flush=True)
    except Exception as error:
        failures += 1
        print(f"WRONG {scenario.__name__}: {error!r:.3000}", flush=True)
sys.exit(1 if failures else 0)
