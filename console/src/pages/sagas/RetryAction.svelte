<!-- @component Retries the selected sagas. Only the page of a single saga offers to override a rejection. -->
<script lang="ts">
  import { cli, path, post } from "../../lib";
  import type { Saga } from "../../lib/api";
  import { Action } from "../../ui";
  import { m } from "./messages";
  import { isUnbalanced, retryOperation } from "./status";

  const { sagas, ondone }: { sagas: Saga[]; ondone: () => void } = $props();

  async function run() {
    const rejections: unknown[] = [];
    for (const saga of sagas) {
      await post(path`/saga/v1/sagas/${saga.id}/${retryOperation(saga)}`).catch((error) => {
        if (!isUnbalanced(error)) throw error;
        rejections.push(error);
      });
    }
    // A rejected saga must not keep the others from being retried.
    if (rejections.length) throw rejections[0];
  }
</script>

<Action
  primary
  icon="refresh"
  label={m.retry}
  effect={m.retryEffect(sagas.length)}
  command={sagas.map((saga) => cli("saga", retryOperation(saga), saga.id)).join("\n")}
  disabled={!sagas.length}
  {run}
  done={m.retried(sagas.length)}
  {ondone}
/>
