<!-- @component Approves, rejects, retries or skips a step of the run `id`. -->
<script lang="ts">
  import { cli, path, post, scopes } from "../../lib";
  import { Action, Field } from "../../ui";
  import { m } from "./messages";

  const { id, step, action }: { id: string; step: string; action: "approve" | "reject" | "retry" | "skip" } = $props();

  let form = $state({ comment: "", result: "" });
</script>

<Action
  small
  changes={scopes.jobs("*")}
  label={m[action]}
  danger={action === "reject" || action === "skip"}
  effect={m[`${action}Effect`](step)}
  onopen={() => (form = { comment: "", result: "" })}
  command={cli("job", "step", action, id, step, { ...form })}
  run={() => post(path`/job/v1/runs/${id}/steps/${step}/${action}`, form)}
  done={m.updatedRun}
>
  <Field label={m.comment} bind:value={form.comment} />
  {#if action === "skip"}<Field label={m.result} mono hint={m.skipResultHint} bind:value={form.result} />{/if}
</Action>
