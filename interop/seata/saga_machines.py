#!/usr/bin/env python3
"""The machines of Seata's own tests, unchanged, on `diwan server`, with their service in Java over SOFARPC: ./saga_machines.py DIWAN MACHINES [OUT]
compares what comes with what Seata's engine did (saga-histories.jsonl). OUT gets what happened, with each answer of the service as the log has it:
service/saga/tests/data/shop-histories.jsonl, which `cargo test -p diwan-service-saga` goes through again."""
import json
import pathlib
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from functools import partial

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "testkit/python"))
from testkit import Node, Server, eventually, free_ports

HERE = pathlib.Path(__file__).parent
SERVICE = "org.apache.seata.saga.engine.mock.DemoFacade:1.0"
ENGINEER = "org.apache.seata.saga.engine.mock.DemoService$Engineer"
BEANS = ["demoService", "is.seata.saga.DemoService"]


def ask(url, body=None, kind="application/json"):
    data = None if body is None else body.encode()
    request = urllib.request.Request(url, data=data, headers={"content-type": kind})
    try:
        with urllib.request.urlopen(request, timeout=60) as answer:
            return answer.status, json.loads(answer.read())
    except urllib.error.HTTPError as error:
        return error.code, json.loads(error.read())
    except OSError:
        return None, None


def states(view):
    keys = ("state", "status", "compensation_status")
    return [[one[key] for key in keys] for one in view["history"]]


def masked(value):
    """Without the numbers of `$Sequence`; a bean is as a map with its class, which is what Seata hands on in lists without a type."""
    if isinstance(value, dict):
        known = {key: inner for key, inner in value.items() if key != "@type" and inner is not None}
        return {key: "*" if key == "fooBusinessKey" else masked(inner) for key, inner in known.items()}
    if isinstance(value, list):
        is_typed = len(value) == 2 and isinstance(value[1], list) and str(value[0]).startswith("java.util.")
        return [masked(inner) for inner in (value[1] if is_typed else value)]
    return value


def main():
    diwan, machines = sys.argv[1], pathlib.Path(sys.argv[2])
    out = open(sys.argv[3], "w", encoding="utf-8") if len(sys.argv) > 3 else None
    sagas, shop_port = free_ports(2)
    theirs = {}
    for line in open(HERE / "saga-histories.jsonl", encoding="utf-8"):
        line = json.loads(line)
        theirs.setdefault(line["file"], []).append(line)
    scenarios = json.load(open(HERE / "src/main/resources/saga-scenarios.json", encoding="utf-8"))
    with tempfile.TemporaryDirectory() as work:
        work = pathlib.Path(work)
        types = subprocess.run([diwan, "saga", "types", jar(work)], capture_output=True, check=True).stdout
        (work / "types.json").write_bytes(types)
        beans = "".join(f'"{bean}" = "bolt://127.0.0.1:{shop_port}/{SERVICE}"\n' for bean in BEANS)
        settings = f'[saga]\nlisten = "127.0.0.1:{sagas}"\ntypes_file = "{work}/types.json"\n[saga.services]\n{beans}'
        url = f"http://127.0.0.1:{sagas}/saga/v1"
        calls = work / "calls"

        shop = Server("saga-shop", [HERE / "run.sh", "saga-shop", "--port", shop_port], stdout=calls.open("wb"),
                      ready=lambda: b"READY" in calls.read_bytes())
        node = Node(diwan, work, settings, arguments=["--no-tx", "--no-registry"], ready=lambda: ask(f"{url}/machines")[0] == 200)
        with shop, node:
            if failed := run(url, machines, scenarios, theirs, calls, out):
                node.print_log()
    print("ALL PASS" if not failed else f"{failed} FAILED")
    return 1 if failed else 0


def jar(work):
    """The service's classes as an application's jar."""
    path = work / "service.jar"
    subprocess.run(["jar", "cf", path, "-C", HERE / "target/classes", "org"], check=True)
    return path


def run(url, machines, scenarios, theirs, calls, out):
    files = [(path.name, path.read_text(encoding="utf-8")) for path in sorted(machines.glob("*.json"))]
    # Sub-machines first, whatever starts them.
    refused = {}
    for name, text in files:
        code, said = ask(f"{url}/machines", text, "text/plain")
        if code != 200:
            refused[name] = said["error"]
    failed = 0
    for name, text in files:
        if name in refused:
            is_fine = "error" in theirs[name][0]
            failed += report(is_fine, name, "refused", refused[name], theirs[name][0].get("error"))
            continue
        ask(f"{url}/machines", text, "text/plain")
        for number, wanted in enumerate(theirs[name]):
            machine, params = wanted["machine"], wanted["params"]
            mine = [one for one in scenarios if one["machine"] == machine]
            scenario = mine[number] if mine else {}
            seen = len(calls.read_text(encoding="utf-8").splitlines())
            saga = f"{name}-{number}"
            # Seata's harness gives a bean, too.
            if "career" in params:
                params = params | {"career": params["career"] | {"$class": ENGINEER}}
            start = {"id": saga, "machine": machine, "params": params, "wait_ms": 30_000}
            code, view = ask(f"{url}/sagas", json.dumps(start))
            steps = [("", view)]
            if "then" in scenario and code == 200:
                made = calls.read_text(encoding="utf-8").splitlines()
                ask(f"{url}/sagas/{saga}/{scenario['then']}", json.dumps(scenario.get("thenParams", {})))
                steps.append(("then_", eventually(f"the saga {saga} finishes", partial(ended, url, saga))))
            time.sleep(0.15)  # An asynchronous state ends after its machine.
            lines = calls.read_text(encoding="utf-8").splitlines()
            parts = [lines[seen:]] if len(steps) == 1 else [lines[seen:len(made)], lines[len(made):]]
            record = {"file": name, "machine": machine, "params": params}
            if "then" in scenario:
                record |= {"then": scenario["then"], "thenParams": scenario.get("thenParams", {})}
            # A saga that did not end well is recovered here, and by Seata's coordinator only.
            found = answers(url, steps[-1][1])
            ask(f"{url}/sagas/{saga}/forget", "")
            for (prefix, view), part in zip(steps, parts, strict=True):
                failed += compare(name, machine, prefix, view, [json.loads(line) for line in part], wanted)
                record[prefix + "status"] = [view["status"], view["compensation_status"]]
                record[prefix + "states"] = states(view)
            record["answers"] = found
            if out:
                out.write(json.dumps(record, ensure_ascii=False, separators=(",", ":")) + "\n")
    return failed


def ended(url, saga):
    _, view = ask(f"{url}/sagas/{saga}")
    return view if view and not view["is_running"] else None


def answers(url, view):
    """What each state was called with and what came of it, those of sagas within first."""
    found = []
    for number in range(10):
        code, inner = ask(f"{url}/sagas/{view['id']}:{number}")
        if code == 200:
            found += answers(url, inner)
    for one in view["history"]:
        exception = one["exception"]
        found.append([one["state"], one["input"], one["output"], exception and [exception["class"], exception["message"], exception["kind"]]])
    return found


def compare(name, machine, prefix, view, calls, wanted):
    if "threw" in wanted or "then_threw" in wanted and prefix:
        return report(view["status"] != "SU", name, machine, view["trouble"], wanted.get("threw"))
    is_loop = "Loop" in machine
    ours = {"status": view["status"], "compensation_status": view["compensation_status"]}
    if not is_loop:
        ours["states"] = states(view)
        ours["calls"] = masked(calls)
    seatas = {key: wanted.get(prefix + key) for key in ours}
    if not is_loop:
        seatas["states"] = [[one["name"], one["status"], one["compensation_status"]] for one in wanted[prefix + "states"]]
        seatas["calls"] = masked(seatas["calls"])
        for one in ours["states"] + seatas["states"]:
            if one[0].startswith("_compensate_sub_machine_state_"):
                one[0] = "*"
    return report(ours == seatas, name, f"{machine} {prefix}", ours, seatas)


def report(is_fine, name, what, ours, seatas):
    print("PASS" if is_fine else "FAIL", name, what)
    if not is_fine:
        print("  Seata", json.dumps(seatas, ensure_ascii=False))
        print("  here ", json.dumps(ours, ensure_ascii=False))
    return 0 if is_fine else 1


if __name__ == "__main__":
    sys.exit(main())
