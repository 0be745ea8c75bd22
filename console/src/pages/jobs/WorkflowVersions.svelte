<!-- @component The diagram of a workflow, in its current or an earlier version. -->
<script lang="ts">
  import { common, fetched, formatTime, param, path, url } from "../../lib";
  import type { Job, WorkflowVersionList } from "../../lib/api";
  import { Card, Select } from "../../ui";
  import Diagram from "../../ui/diagram/Diagram.svelte";
  import { m } from "./messages";
  import { draw } from "./steps";

  const { job }: { job: Job } = $props();

  // The limit changes with the job's version, so that the list is fetched again after an edit.
  const list = fetched<WorkflowVersionList>(() => url(path`/job/v1/jobs/${job.name}/versions`, { limit: job.version }));
  const versions = $derived(list.data?.versions ?? []);
  const chosen = param("version");
  const shown = $derived(versions.find(({ version }) => String(version) === chosen.value) ?? versions[0]);
  const options = $derived(
    versions.map(({ version, changed }, index) => ({ value: index ? String(version) : "", label: `${version} (${formatTime(changed)})` })),
  );
</script>

{#if shown}
  <Card title={m.stepsOfVersion(shown.version)}>
    {#snippet actions()}{#if versions.length > 1}<Select label={common.version} {options} bind:value={chosen.value} />{/if}{/snippet}
    <Diagram drawing={draw(shown.steps)} title={m.diagram} />
  </Card>
{/if}
