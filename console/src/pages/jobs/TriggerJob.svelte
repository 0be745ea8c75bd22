<script lang="ts">
  import { cli, links, navigate, path, post, scopes, session } from "../../lib";
  import type { Job } from "../../lib/api";
  import { Action, Field } from "../../ui";
  import { m } from "./messages";

  const { job, small }: { job: Job; small?: boolean } = $props();

  let params = $state("");
  let address = $state("");
  // If the response is lost, submitting the dialog again does not start a second run.
  let requestId = "";
  const override = $derived(params === job.params ? undefined : params);

  const addresses = $derived(address.trim() ? address.split(",").map((one) => one.trim()) : undefined);

  function onopen() {
    params = job.params;
    address = "";
    requestId = crypto.getRandomValues(new Uint32Array(4)).join("-");
  }
</script>

<Action
  label={m.trigger}
  title={m.triggerTitle(job.name)}
  icon={small ? undefined : "play"}
  primary={!small}
  {small}
  changes={scopes.jobs(job.app)}
  {onopen}
  command={cli("job", "trigger", job.name, override !== undefined && `--params=${override}`, { address: address.trim() })}
  run={() => post<{ id: number }>(path`/job/v1/jobs/${job.name}/trigger`, { params: override, request_id: requestId, addresses })}
  done={m.triggered(job.name)}
  ondone={({ id }) => navigate(links.run(id))}
>
  <Field label={m.params} type="textarea" mono hint={m.triggerHint} bind:value={params} />
  <!-- The addresses receive the token of all executors. -->
  {#if !job.steps && session.mayWrite(scopes.jobs("*"))}<Field label={m.executor} hint={m.addressHint} bind:value={address} />{/if}
</Action>
