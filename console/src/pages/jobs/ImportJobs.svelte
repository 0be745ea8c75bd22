<!-- @component Imports the jobs of an XXL-JOB database dump, after a preview. -->
<script lang="ts">
  import { cli, common, post, url } from "../../lib";
  import type { DumpedJobs, ImportedJob, JobImportResult } from "../../lib/api";
  import { Action, ErrorNotice, Field, Notice, Table, type Column } from "../../ui";
  import { m } from "./messages";
  import { browserZone, ZONES } from "./schedule";

  const { clusterZone }: { clusterZone?: string | null } = $props();

  let files: FileList | undefined = $state();
  let options = $state({ zone: browserZone, replace: false, paused: true });
  let preview: DumpedJobs | undefined = $state.raw();
  let notes: string[] = $state.raw([]);
  let error: unknown = $state.raw();

  const file = $derived(files?.[0]);
  const jobs = $derived(preview?.jobs ?? []);
  const chosen = $derived(jobs.filter((job) => options.replace || !preview?.existing.includes(job.name)));
  const columns: Column<ImportedJob>[] = [
    { title: common.name, value: (job) => job.name },
    { title: common.application, value: (job) => job.app },
    { title: m.handler, value: (job) => job.script?.type ?? job.handler },
    { title: m.cron, value: (job) => job.schedule?.cron },
  ];

  $effect(() => {
    preview = error = undefined;
    if (!file) return;
    let isCurrent = true;
    post<DumpedJobs>(url("/job/v1/dump", { zone: options.zone }), file).then(
      (response) => isCurrent && (preview = response),
      (thrown) => isCurrent && (error = thrown),
    );
    return () => (isCurrent = false);
  });

  const send = (dry_run: boolean) =>
    post<JobImportResult>(url("/job/v1/import", { dry_run, paused: options.paused, renumber: true }), { ...preview, jobs: chosen });

  $effect(() => {
    notes = [];
    if (!chosen.length) return;
    let isCurrent = true;
    send(true).then(
      (response) => isCurrent && (notes = response.notes),
      (thrown) => isCurrent && (error = thrown),
    );
    return () => (isCurrent = false);
  });

  function onopen() {
    files = undefined;
    options.zone = clusterZone ?? browserZone;
  }

  const run = async () => (await send(false)).jobs.length;
</script>

<Action
  label={common.import}
  title={m.importTitle}
  icon="upload"
  wide
  {onopen}
  command={cli("job", "import", file?.name ?? "dump.sql", { zone: options.zone, paused: options.paused })}
  invalid={!chosen.length}
  {run}
  done={m.imported}
>
  <div class="fields">
    <label class="stack tight">
      <strong>{m.dump}</strong>
      <input type="file" accept=".sql,.txt" bind:files />
      <span class="muted small">{m.dumpHint}</span>
    </label>
    <Field label={m.zone} required suggestions={ZONES} hint={m.dumpZoneHint} bind:value={options.zone} />
  </div>
  <ErrorNotice {error} />
  {#if preview}
    <Notice>{m.dumpSummary(jobs.length, preview.existing.length)}</Notice>
    {#if notes.length}<Notice tone="warn"><ul>{#each notes as note, index (index)}<li>{note}</li>{/each}</ul></Notice>{/if}
    <Field label={m.importPaused} type="checkbox" bind:value={options.paused} />
    {#if preview.existing.length}<Field label={m.replaceExisting} type="checkbox" bind:value={options.replace} />{/if}
    <Table label={m.importTitle} rows={chosen} {columns} empty={m.noJobs} />
  {/if}
</Action>
