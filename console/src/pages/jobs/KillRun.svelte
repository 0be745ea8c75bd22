<script lang="ts">
  import { cli, fetched, path, post, scopes, session } from "../../lib";
  import type { Job, Killed, Run } from "../../lib/api";
  import { Action } from "../../ui";
  import { m } from "./messages";

  const { run, small }: { run: Run; small?: boolean } = $props();

  // A run does not name its application, which matters only to a user who may change some applications.
  const dependsOnApplication = session.mayWrite(scopes.jobs()) && !session.mayWrite(scopes.jobs("*"));
  const job = fetched<Job>(() => dependsOnApplication && path`/job/v1/jobs/${run.job}`);
</script>

<Action
  label={m.kill}
  danger
  {small}
  changes={scopes.jobs(job.data?.app ?? "*")}
  effect={m.killEffect(run.id, run.job)}
  command={cli("job", "kill-run", run.id)}
  run={() => post<Killed>(path`/job/v1/runs/${run.id}/kill`)}
  done={({ killed }) => m.killed(killed)}
/>
