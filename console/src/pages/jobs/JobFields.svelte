<script lang="ts">
  import { common, describeError, fetched, optionsOf, url } from "../../lib";
  import type { DueTimes, ExecutorList } from "../../lib/api";
  import { Diff, Editor, Field } from "../../ui";
  import { SCRIPT_TYPES, toSchedule, type JobForm } from "./form";
  import { blocks, lostResults, m, misfires, routes } from "./messages";
  import { browserZone, describeCron, formatInZone, ZONES } from "./schedule";

  let { form = $bindable(), isNew, storedSource }: { form: JobForm; isNew: boolean; storedSource?: string } = $props();

  const executors = fetched<ExecutorList>("/job/v1/executors");
  const apps = $derived([...new Set(executors.data?.executors.map(({ app }) => app))]);
  const isOffline = $derived(!!executors.data && !!form.app && !apps.includes(form.app));

  const schedule = $derived(toSchedule(form));
  const due = fetched<DueTimes>(() => !!(schedule.cron || schedule.every_ms || schedule.at) && url("/job/v1/schedule", { ...schedule }));
  const problem = $derived(due.error?.status === 400 && describeError(due.error).summary);
  const zone = $derived(schedule.zone || browserZone);

  const modes = [{ value: "", label: m.bean }, ...SCRIPT_TYPES];
  const kinds = optionsOf({ cron: m.cron, every: m.fixedRate, delay: m.fixedDelay, at: m.once, none: m.manual });
</script>

<div class="fields">
  <Field label={common.name} required disabled={!isNew} bind:value={form.name} {@attach (input: HTMLElement) => input.focus()} />
  <Field label={common.application} required suggestions={apps} hint={isOffline ? m.noExecutor : m.applicationHint} bind:value={form.app} />
  <Field label={m.mode} options={modes} bind:value={form.scriptType} />
  {#if !form.scriptType}<Field label={m.handler} required hint={m.handlerHint} bind:value={form.handler} />{/if}
</div>
{#if form.scriptType}
  <Editor label={m.script} bind:value={form.source} maxHeight={320} />
  {#if storedSource !== undefined && storedSource !== form.source}
    <h3>{m.scriptChanges}</h3>
    <Diff before={storedSource} after={form.source} beforeLabel={m.stored} afterLabel={m.edited} />
  {/if}
{/if}
<Field label={m.params} type="textarea" rows={2} mono bind:value={form.params} />

<div class="fields">
  <Field label={m.scheduleType} options={kinds} bind:value={form.kind} />
  {#if form.kind === "cron"}
    <Field label={m.cron} required mono hint={describeCron(form.cron) || m.cronHint} error={problem} bind:value={form.cron} />
    <Field label={m.zone} required suggestions={ZONES} bind:value={form.zone} />
  {:else if form.kind === "at"}
    <Field label={common.time} type="datetime-local" step="1" required error={problem} bind:value={form.at} />
  {:else if form.kind !== "none"}
    <Field label={m.intervalSeconds} type="number" min="0.001" step="any" required error={problem} bind:value={form.intervalSeconds} />
  {/if}
</div>
{#if due.data && !due.error}
  <section class="due small" aria-label={m.nextTimes}>
    <span class="muted">{due.data.next.length ? `${m.nextTimes} (${zone})` : m.noNextTimes}</span>
    <ol class="row mono">{#each due.data.next as time (time)}<li>{formatInZone(time, zone)}</li>{/each}</ol>
  </section>
{/if}

<h3>{m.advanced}</h3>
<div class="fields">
  <Field label={m.route} options={optionsOf(routes)} bind:value={form.route} />
  <Field label={m.block} options={optionsOf(blocks)} bind:value={form.block} />
  <Field label={m.misfire} options={optionsOf(misfires)} bind:value={form.misfire} />
  <Field label={m.onUnknown} options={optionsOf(lostResults)} bind:value={form.onUnknown} />
  <Field label={m.timeoutSeconds} type="number" min="0" step="any" hint={m.timeoutHint} bind:value={form.timeoutSeconds} />
  <Field label={m.retries} type="number" min="0" bind:value={form.retries} />
  <Field label={m.retrySeconds} type="number" min="0" step="any" bind:value={form.retrySeconds} />
</div>
<div class="fields">
  <Field label={m.children} type="textarea" rows={1} hint={m.childrenHint} bind:value={form.children} />
  <Field label={m.alarm} hint={m.alarmHint} bind:value={form.alarm} />
  <Field label={m.alarmEmails} hint={m.alarmEmailsHint} bind:value={form.alarmEmails} />
  <Field label={m.description} bind:value={form.description} />
  <Field label={m.author} bind:value={form.author} />
</div>
{#if isNew}<Field label={m.startPaused} type="checkbox" bind:value={form.paused} />{/if}

<style>
  .due { padding: 8px 12px; border-radius: 8px; background: var(--sunken); }
  ol { gap: 0 24px; padding: 0; list-style: none; }
</style>
