"""The operations test: failures and operators' actions on real nodes, while clients record a history.

`plan` draws steps from the tables in `failures` and `actions`. `runner` executes them on a `cluster` under the load
of `workloads`, and `checks` verifies the `invariants`. CONTRIBUTING.md explains how to run and extend the test.
"""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "testkit/python"))
