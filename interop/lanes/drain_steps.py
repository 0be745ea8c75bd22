"""The steps that begin and end a drain. After a wrong result, they reach the intended state in another way."""

import random

from .comparisons import Disagreement
from .deployment import CACHE_S, OPERATOR, OWNER, READER, STRANGER, Deployment
from .judge import Judge
from .model import BASE, PROVIDER_PORTS, Drain, Instance, Model, Site

# The margin covers a caller that is slow to apply a list.
_CACHE_TIME_MS = (CACHE_S + 1) * 1000
_WAIT_MS = 20_000
_WARM_UP_MS = 3000


class DrainSteps:
    def __init__(self, deployment: Deployment, model: Model, judge: Judge, draws: random.Random) -> None:
        self._deployment = deployment
        self._model = model
        self._judge = judge
        self._draws = draws
        self._supports_hold = "--hold" in deployment.run("drain", "--help").stdout

    def drain(self, instance: Instance) -> None:
        site = instance.site
        port_target = f"{site.registered_ip}:{self._draws.choice(PROVIDER_PORTS)}"
        target = self._draws.choice([site.registered_ip, port_target, site.ip, site.ip])
        is_hook = self._draws.random() < 0.3
        is_held = self._draws.random() < 0.25
        warm_up_ms = self._draws.choice([None, _WARM_UP_MS])
        if is_held and not self._supports_hold:
            self._judge.note("skipped: this binary has no --hold")
            is_held = False
        if is_held:
            # Only a restart begins a warm-up, and a held drain outlasts it.
            warm_up_ms = None

        options = ["--hold"] * is_held + [f"--warm-up={warm_up_ms}ms"] * bool(warm_up_ms)
        self._judge.note(f"drain {instance.name} as {target} {' '.join(options)}{' through the hook' * is_hook}")
        pool = self._model.pool_of(instance)
        is_forced = pool is not None and self._model.pool("back", pool) == {instance.name}
        # Whether a lane's last member needs a confirmation is left open.
        if is_forced and pool == BASE:
            self._expect_confirmation(instance)
        options += ["--force"] * is_forced

        # The right to register does not cover a held drain.
        user = OWNER if is_hook and not is_held else OPERATOR
        if is_hook:
            query = f"cache_ms={_CACHE_TIME_MS}" + "&force=true" * is_forced + "&hold=true" * is_held + f"&warm_up_ms={warm_up_ms}" * bool(warm_up_ms)
            self._expect_rejection([READER, STRANGER, *[OWNER] * is_held], instance, query)
        self._model.drains[site] = Drain(target, is_held)
        if is_hook:
            status, output = self._deployment.call_hook(user, target, f"{query}&wait_ms={_WAIT_MS}")
            is_success, output = status == 200, f"status {status}: {output}"
        else:
            is_success, output = self._run_drain(target, options)

        if not self._judge_result(instance, target, is_success, output, user):
            self._deployment.run("drain", target, "--undo")
            self._model.drains[site].target = site.registered_ip
            self._run_drain(site.registered_ip, options)

    def undo(self, site: Site) -> None:
        drain = self._model.drains.pop(site)
        # The other names of a process are known only while it runs.
        is_running = any(instance.site == site for instance in self._model.running())
        target = drain.target if is_running else site.registered_ip
        self._judge.note(f"drain {target} --undo")

        result = self._deployment.run("drain", target, "--undo")
        if result.returncode != 0:
            self._judge.report([Disagreement("a drain cannot be undone", target, result.stdout)])
            self._deployment.run("drain", site.registered_ip, "--undo")

    def _run_drain(self, target: str, options: list[str]) -> tuple[bool, str]:
        result = self._deployment.run("drain", target, "--wait", f"--timeout={_WAIT_MS}ms", f"--cache-time={_CACHE_TIME_MS}ms", *options)
        return result.returncode == 0, result.stdout

    def _judge_result(self, instance: Instance, target: str, is_success: bool, output: str, user: str) -> bool:
        """Returns whether the instance is drained."""
        site = instance.site
        if is_success:
            routes = self._judge.reaches(instance.name)
            if routes:
                detail = f"{output} But these routes reach it: {', '.join(map(str, routes))}"
                self._judge.report([Disagreement("a drain succeeds while callers reach the instance", target, detail)])
            return not routes

        if site.is_mapped and target == site.ip and site.registered_ip in output:
            self._judge.note(f"the node names the registered address: {' '.join(output.split())}")
        else:
            form = "port" if ":" in target else "registered address" if target == site.registered_ip else "source address"
            self._judge.report([Disagreement(f"the {user} cannot drain by the {form}", target, output)])
        return False

    def _expect_confirmation(self, instance: Instance) -> None:
        target = instance.site.registered_ip
        if self._deployment.run("drain", target).returncode == 0:
            self._judge.report([Disagreement("the base's last instance is drained without a confirmation", target, "")])
            self._deployment.diwan("drain", target, "--undo")

    def _expect_rejection(self, users: list[str], instance: Instance, query: str) -> None:
        target = instance.site.registered_ip
        for user in users:
            status, output = self._deployment.call_hook(user, target, query)
            if status not in (403, 404):
                self._judge.report([Disagreement("an account without the right is not rejected", user, f"status {status}: {output}")])
                self._deployment.run("drain", target, "--undo")
