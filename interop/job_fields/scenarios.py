"""The kinds of scenario, each with the values that a seed can draw for its arguments.

The number of combinations is finite, so that the recording of xxl-job-admin covers every seed.
"""

import itertools
import random
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta, timezone
from functools import partial

from testkit import eventually, poll

from .gateway import Outage
from .trial import Trial

Scenario = Callable[[Trial], None]
# The scenarios of each kind, by their names.
KINDS: list[dict[str, Scenario]] = []

SHANGHAI = timezone(timedelta(hours=8))
# The first executor has release 2.5.0, and the last 3.3.2.
ROUTES = ["FIRST", "LAST", "SHARDING_BROADCAST"]
PARAMETERS = {"empty": "", "chinese": "结算 é", "json": '{"a": [1, "b\\n"]}', "spaces": " a  b\n\tc ", "markup": "<b>&amp;+%41=</b>"}
# The handler and the timeout that produce each result. A run's parameter is the time for which `sleep` sleeps.
RESULTS = {"success": ("echo", 0), "failure": ("fail", 0), "exception": ("throw", 0), "timeout": ("sleep", 1), "no-handler": ("absent", 0)}
SCRIPTS = {
    "GLUE_SHELL": "#!/bin/bash\r\necho $1 $2 $3\r\nexit STATUS\r\n",
    "GLUE_GROOVY": """import com.xxl.job.core.context.XxlJobHelper
class Script extends com.xxl.job.core.handler.IJobHandler {
    void execute() { XxlJobHelper.handleResult(STATUS == 0 ? 200 : 500, XxlJobHelper.getJobParam()) }
}""",
}


def kind(**choices: Sequence[object]) -> Callable[[Callable[..., None]], None]:
    def register(function: Callable[..., None]) -> None:
        scenarios: dict[str, Scenario] = {}
        for values in itertools.product(*choices.values()):
            arguments = dict(zip(choices, values, strict=True))
            name = " ".join([function.__name__, *(f"{key}={value}" for key, value in arguments.items())])
            scenarios[name] = partial(function, **arguments)
        KINDS.append(scenarios)

    return register


def draw(seed: int) -> dict[str, Scenario]:
    """Returns three scenarios of each kind."""
    generator = random.Random(seed)
    return {name: scenarios[name] for scenarios in KINDS for name in generator.sample(list(scenarios), 3)}


@kind(ending=list(RESULTS), retries=[0, 2], route=ROUTES)
def result(trial: Trial, ending: str, retries: int, route: str) -> None:
    handler, timeout_s = RESULTS[ending]
    job = trial.add_job(executorHandler=handler, executorTimeout=timeout_s, executorFailRetryCount=retries, executorRouteStrategy=route)
    trial.trigger(job, "5000")


@kind(text=list(PARAMETERS), route=ROUTES[:2])
def parameter(trial: Trial, text: str, route: str) -> None:
    trial.trigger(trial.add_job(executorRouteStrategy=route), PARAMETERS[text])


@kind(route=["FAILOVER", "BUSYOVER", "FIRST"], address=["group", "given"])
def routing(trial: Trial, route: str, address: str) -> None:
    addresses = list(trial.deployment.gateway.executors)[-1] if address == "given" else ""
    trial.trigger(trial.add_job(executorRouteStrategy=route), addressList=addresses)


@kind(strategy=["SERIAL_EXECUTION", "DISCARD_LATER", "COVER_EARLY"], route=[*ROUTES[:2], "BUSYOVER"])
def block(trial: Trial, strategy: str, route: str) -> None:
    job = trial.add_job(executorHandler="sleep", executorBlockStrategy=strategy, executorRouteStrategy=route)
    trial.trigger(job, "12000")
    trial.wait_until_started(job)
    trial.trigger(job, "1")


@kind(retries=[0, 1], route=ROUTES[:2])
def kill(trial: Trial, retries: int, route: str) -> None:
    job = trial.add_job(executorHandler="sleep", executorFailRetryCount=retries, executorRouteStrategy=route)
    trial.trigger(job, "12000")
    trial.wait_until_started(job)

    accepted = eventually("the run is accepted", lambda: [it for it in trial.deployment.records(job) if it["triggerCode"] == 200])
    trial.observations["logKill"] = trial.deployment.post("/joblog/logKill", id=accepted[0]["id"])["code"]


@kind(parent=["echo", "fail"], route=ROUTES, child_route=["LAST", "SHARDING_BROADCAST"])
def children(trial: Trial, parent: str, route: str, child_route: str) -> None:
    child = trial.add_job("child", executorRouteStrategy=child_route)
    trial.trigger(trial.add_job(executorHandler=parent, executorRouteStrategy=route, childJobId=child))


@kind(language=list(SCRIPTS), change=["none", "source"], route=ROUTES)
def glue(trial: Trial, language: str, change: str, route: str) -> None:
    source = SCRIPTS[language]
    job = trial.add_job(glueType=language, glueSource=source.replace("STATUS", "0"), executorHandler="", executorRouteStrategy=route)
    trial.trigger(job)
    trial.settle()

    if change == "source":
        trial.deployment.require("/jobcode/save", id=job, glueSource=source.replace("STATUS", "3").replace("\r", ""), glueRemark="it fails now")
    trial.trigger(job, "again")


@kind(text=["chinese", "empty"], route=ROUTES)
def cron(trial: Trial, text: str, route: str) -> None:
    due = datetime.now(SHANGHAI).replace(microsecond=0) + timedelta(seconds=15)
    expression = f"{due.second} {due.minute} {due.hour} * * ?"
    job = trial.add_job(scheduleType="CRON", scheduleConf=expression, executorParam=PARAMETERS[text], executorRouteStrategy=route)
    trial.deployment.require("/jobinfo/start", id=job)

    calls = poll(lambda: trial.deployment.gateway.calls_for(job, "/run"), timeout_s=30)
    trial.observations["punctual"] = bool(calls) and -1_000 < calls[0].received_ms - due.timestamp() * 1_000 < 5_000
    trial.deployment.require("/jobinfo/stop", id=job)


@kind(hour=[0, 2, 8, 23], weekday=["*", "MON"])
def due_time(trial: Trial, hour: int, weekday: str) -> None:
    schedule = {"scheduleType": "CRON", "scheduleConf": f"0 30 {hour} ? * {weekday} 2090"}
    job = trial.add_job("job", **schedule)
    trial.deployment.require("/jobinfo/start", id=job)

    page = trial.deployment.post("/jobinfo/pageList", jobGroup=trial.deployment.group, triggerStatus=1, start=0, length=10_000)
    next_ms = next(row["triggerNextTime"] for row in page["data"] if row["id"] == job)
    trial.observations["triggerNextTime"] = datetime.fromtimestamp(next_ms / 1_000, UTC).isoformat()
    trial.observations["nextTriggerTime"] = trial.deployment.require("/jobinfo/nextTriggerTime", **schedule)


@kind(status=[502, 503, 504], failures=[1, 2], retries=[1, 3], route=ROUTES[:2])
def gateway_rejects(trial: Trial, status: int, failures: int, retries: int, route: str) -> None:
    job = trial.add_job(executorFailRetryCount=retries, executorRouteStrategy=route)
    trial.deployment.gateway.outages[job] = Outage(status, failures, forwards=False)
    trial.trigger(job)


@kind(status=[502, 504], duration=["short", "long"], route=ROUTES[:2])
def gateway_forwards(trial: Trial, status: int, duration: str, route: str) -> None:
    job = trial.add_job(executorHandler="sleep", executorFailRetryCount=1, executorRouteStrategy=route)
    trial.deployment.gateway.outages[job] = Outage(status, 1, forwards=True)
    trial.trigger(job, "0" if duration == "short" else "14000")
