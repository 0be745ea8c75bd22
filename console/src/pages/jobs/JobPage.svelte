<script lang="ts">
  import { cli, common, formatDuration, formatNumber, href, links, live, navigate, path, post, scopes } from "../../lib";
  import type { Job, Killed } from "../../lib/api";
  import { Action, Badge, Card, Detail, Details, History, Load, Page, Stat, Tabs, Time } from "../../ui";
  import EditJob from "./EditJob.svelte";
  import EditWorkflow from "./EditWorkflow.svelte";
  import JobAction from "./JobAction.svelte";
  import { blocks, lostResults, m, misfires, routes } from "./messages";
  import RunTable from "./RunTable.svelte";
  import Schedule from "./Schedule.svelte";
  import { describeCron } from "./schedule";
  import ScriptVersions from "./ScriptVersions.svelte";
  import TriggerJob from "./TriggerJob.svelte";
  import Why from "./Why.svelte";
  import WorkflowVersions from "./WorkflowVersions.svelte";

  const { name }: { name: string } = $props();

  const target = $derived(path`/job/v1/jobs/${name}`);
  const resource = live<Job>(() => target);
  const job = $derived(resource.data);
  const list = $derived(job?.steps ? { label: m.workflows, href: href("workflows") } : { label: m.jobs, href: href("jobs") });
  const tabs = $derived([
    { id: "runs", label: m.runs },
    { id: "definition", label: m.definition },
    ...(job?.steps ? [{ id: "steps", label: m.steps }] : []),
    ...(job?.script ? [{ id: "script", label: m.script }] : []),
    { id: "why", label: m.why },
    { id: "history", label: common.history },
  ]);
</script>

<Page title={name} copy crumbs={[list]} subtitle={job?.schedule.cron ? describeCron(job.schedule.cron) : undefined}>
  {#snippet badges()}
    {#if job}<Badge tone={job.paused ? "warn" : "good"}>{job.paused ? m.paused : m.active}</Badge>{/if}
  {/snippet}
  {#snippet actions()}
    {#if job}
      <JobAction action="delete" jobs={[job]} ondone={() => navigate(list.href)} />
      <Action
        label={m.killAll}
        danger
        disabled={!job.open}
        changes={scopes.jobs(job.app)}
        effect={m.killAllEffect(job.open, name)}
        command={cli("job", "kill", name)}
        run={() => post<Killed>(`${target}/kill`)}
        done={({ killed }) => m.killed(killed)}
      />
      {#if !job.steps}<EditJob {job} duplicate />{/if}
      <JobAction action={job.paused ? "resume" : "pause"} jobs={[job]} />
      {#if job.steps}<EditWorkflow {job} />{:else}<EditJob {job} />{/if}
      <TriggerJob {job} />
    {/if}
  {/snippet}
  <Load {resource}>
    {#snippet children(job)}
      <div class="stats">
        <Stat label={m.totalRuns} value={formatNumber(job.runs)} />
        <Stat label={m.openRuns} value={formatNumber(job.open)} />
        <Stat label={m.missed} value={formatNumber(job.missed)} tone={job.missed ? "warn" : undefined} />
      </div>
      <Tabs {tabs}>
        {#snippet children(tab)}
          {#if tab === "runs"}<RunTable job={name} />
          {:else if tab === "script"}<ScriptVersions {job} />
          {:else if tab === "steps"}<WorkflowVersions {job} />
          {:else if tab === "why"}<Why {name} />
          {:else if tab === "history"}<History object={target} />
          {:else}{@render definition(job)}{/if}
        {/snippet}
      </Tabs>
    {/snippet}
  </Load>
</Page>

{#snippet definition(job: Job)}
  <Card>
    <Details>
      {#if !job.steps}
        <Detail label={common.application}><a href={href("executors", { q: job.app })}>{job.app}</a></Detail>
        <Detail label={job.script ? m.mode : m.handler} value={job.script?.type ?? job.handler} mono />
      {/if}
      <Detail label={m.schedule}><Schedule schedule={job.schedule} /></Detail>
      <Detail label={m.nextTimes}>{#each job.next as time (time)}<div><Time ms={time} /></div>{:else}{common.none}{/each}</Detail>
      <Detail label={m.misfire} value={misfires[job.misfire]} />
      {#if !job.steps}
        <Detail label={m.route} value={routes[job.route]} />
        <Detail label={m.block} value={blocks[job.block]} />
        <Detail label={m.onUnknown} value={lostResults[job.on_unknown]} />
        <Detail label={m.timeout} value={job.timeout_ms ? formatDuration(job.timeout_ms) : common.none} />
        <Detail label={m.retries} value={job.retries && m.retriesAfter(job.retries, formatDuration(job.retry_ms))} />
      {/if}
      <Detail label={m.children}>
        {#each job.children as child, index (index)}<div><a href={links.job(child)}>{child}</a></div>{:else}{common.none}{/each}
      </Detail>
      <Detail label={m.alarm} value={job.alarm} />
      <Detail label={m.alarmEmails} value={job.alarm_emails?.join(", ")} />
      <Detail label={m.description} value={job.description} />
      <Detail label={m.author} value={job.author} />
      <Detail label={m.id} value={job.id} />
      <Detail label={common.version} value={job.version} />
      <Detail label={m.params} wide>{#if job.params}<pre>{job.params}</pre>{:else}{common.none}{/if}</Detail>
    </Details>
  </Card>
{/snippet}
