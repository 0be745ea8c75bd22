<!-- @component The runs of one job or of all jobs, the newest first. -->
<script lang="ts">
  import { clock, common, DASH, formatDuration, links, optionsOf, pagedList, param, Period } from "../../lib";
  import type { Run, RunList } from "../../lib/api";
  import { Badge, PeriodSelect, Select, Table, Time, type Column } from "../../ui";
  import KillRun from "./KillRun.svelte";
  import { m, runStates } from "./messages";
  import { isOpen, TONES, withLineBreaks } from "./runs";

  const { job }: { job?: string } = $props();

  const wanted = param("state");
  const period = new Period();
  // A count would read the whole archive.
  const list = pagedList<RunList>("/job/v1/runs", () => ({ job, state: wanted.value, newest: true, ...period.query }), { count: false });
  const states = [{ value: "", label: m.allStates }, ...optionsOf(runStates)];
  const columns: Column<Run>[] = $derived([
    { title: m.runId, value: (run) => run.id },
    ...(job ? [] : [{ title: m.job, value: (run: Run) => run.job }]),
    { title: common.status, value: (run) => run.state },
    { title: m.due, value: (run) => new Date(run.due).toISOString() },
    { title: common.duration, numeric: true, value: (run) => run.ended && run.ended - run.started },
    { title: m.executor, value: (run) => run.executor },
    { title: common.actions, hideTitle: true },
  ]);
</script>

<Table label={m.runs} {list} rows={list.data?.runs} {columns} key={(run) => run.id} search={job ? undefined : m.searchJobs} empty={m.noRuns} exportName="runs">
  {#snippet toolbar()}
    <Select label={common.status} options={states} bind:value={wanted.value} />
    <PeriodSelect {period} unlimited />
  {/snippet}
  {#snippet row(run)}
    <td><a class="mono" href={links.run(run.id)}>{run.id}</a></td>
    {#if !job}<td><a class="truncate short" href={links.job(run.job)}>{run.job}</a></td>{/if}
    <td class="nowrap">
      <Badge tone={TONES[run.state]}>{runStates[run.state]}</Badge>
      {#if run.shards > 1}<div class="muted small">{m.shard} {run.shard + 1}/{run.shards}</div>{/if}
      {#if run.attempt > 1}<div class="muted small">{m.attempt} {run.attempt}</div>{/if}
    </td>
    <td><Time ms={run.due} /></td>
    <td class="num">{formatDuration(Math.max(0, (run.ended ?? clock.now) - run.started))}</td>
    <td>
      <span class="truncate message mono">{run.executor ?? DASH}</span>
      <span class="truncate message muted small">{withLineBreaks(run.message ?? "")}</span>
    </td>
    <td class="actions">
      {#if isOpen(run.state)}<KillRun {run} small />{/if}
      <a class="button ghost small" href={links.run(run.id)}>{run.has_steps ? m.steps : m.log}</a>
    </td>
  {/snippet}
</Table>

<style>
  .short { max-width: 160px; }
  .message { max-width: 240px; }
</style>
