<script lang="ts">
  import { clock, common, formatDuration, href, links, live, path } from "../../lib";
  import type { Run } from "../../lib/api";
  import { Badge, Card, Detail, Details, Load, Notice, Page, Time } from "../../ui";
  import KillRun from "./KillRun.svelte";
  import { m, runStates } from "./messages";
  import RunLog from "./RunLog.svelte";
  import { isOpen, TONES, withLineBreaks } from "./runs";
  import RunSteps from "./RunSteps.svelte";

  const { id }: { id: string } = $props();

  const resource = live<Run>(() => path`/job/v1/runs/${id}`);
  const run = $derived(resource.data);
  const crumbs = $derived([{ label: m.jobs, href: href("jobs") }, ...(run ? [{ label: run.job, href: links.job(run.job) }] : [])]);
</script>

<Page title={m.run(id)} {crumbs}>
  {#snippet badges()}{#if run}<Badge tone={TONES[run.state]}>{runStates[run.state]}</Badge>{/if}{/snippet}
  {#snippet actions()}{#if run && isOpen(run.state)}<KillRun {run} />{/if}{/snippet}
  <Load {resource}>
    {#snippet children(run)}
      <Card>
        <Details>
          <Detail label={m.due}><Time ms={run.due} /></Detail>
          <Detail label={m.started}><Time ms={run.started} /></Detail>
          <Detail label={m.ended}><Time ms={run.ended} /></Detail>
          <Detail label={common.duration} value={formatDuration(Math.max(0, (run.ended ?? clock.now) - run.started))} />
          {#if !run.has_steps}
            <Detail label={m.executor} value={run.executor} mono copy />
            <Detail label={m.shard} value="{run.shard + 1}/{run.shards}" />
            <Detail label={m.attempt} value={run.attempt} />
          {/if}
          {#if run.parent}<Detail label={m.parentRun}><a class="mono" href={links.run(run.parent)}>{run.parent}</a></Detail>{/if}
          <Detail label={m.trace}><a class="mono truncate" href={links.trace(run.trace)}>{run.trace}</a></Detail>
          {#if run.params}<Detail label={m.params} wide><pre>{run.params}</pre></Detail>{/if}
          {#if run.message}<Detail label={m.message} wide><pre>{withLineBreaks(run.message)}</pre></Detail>{/if}
        </Details>
      </Card>
      {#if run.has_steps}<RunSteps {id} />{:else if run.executor}<RunLog {id} />{:else}<Notice>{m.notSent}</Notice>{/if}
    {/snippet}
  </Load>
</Page>
