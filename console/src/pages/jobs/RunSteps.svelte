<!-- @component The diagram and the steps of a workflow's run. -->
<script lang="ts">
  import { cli, common, DASH, links, live, path, post, scopes } from "../../lib";
  import type { DrawnState, StepStatus, WorkflowRun } from "../../lib/api";
  import { Action, Badge, Card, Load, Table, Time, type Column } from "../../ui";
  import Diagram from "../../ui/diagram/Diagram.svelte";
  import { m, stepStates } from "./messages";
  import { isOpen, withLineBreaks } from "./runs";
  import StepAction from "./StepAction.svelte";
  import { draw, STEP_TONES } from "./steps";

  const { id }: { id: string } = $props();

  const resource = live<WorkflowRun>(() => path`/job/v1/runs/${id}/steps`);
  const steps = $derived(resource.data?.steps ?? []);
  // The layout is computed again only if the steps change, and not for each change of their states.
  const definition = $derived(JSON.stringify(steps.map(({ step }) => step)));
  const drawing = $derived(draw(JSON.parse(definition)));
  const columns: Column<StepStatus>[] = [
    { title: m.step, value: ({ step }) => step.name },
    { title: common.status, value: ({ state }) => state },
    { title: m.runId, value: ({ run }) => run },
    { title: m.ended },
    { title: m.result, value: ({ result }) => result },
    { title: common.actions, hideTitle: true },
  ];

  function statusOf({ name }: DrawnState) {
    const state = steps.find(({ step }) => step.name === name)?.state;
    return state && state !== "WAITING" ? ([STEP_TONES[state], stepStates[state]] as const) : undefined;
  }
</script>

<Load {resource}>
  {#snippet children({ run, version, resumable })}
    <Card title={m.stepsOfVersion(version)}>
      {#snippet actions()}
        {#if resumable}
          <Action
            primary
            icon="play"
            changes={scopes.jobs("*")}
            label={m.resumeRun}
            effect={m.resumeRunEffect}
            command={cli("job", "step", "resume", id)}
            run={() => post(path`/job/v1/runs/${id}/resume`)}
            done={m.updatedRun}
          />
        {/if}
      {/snippet}
      <Diagram {drawing} title={m.diagram} {statusOf} />
    </Card>
    <Table label={m.steps} rows={steps} {columns} key={({ step }) => step.name} empty={m.noRuns}>
      {#snippet row(status)}
        <td>{status.step.name}</td>
        <td class="nowrap"><Badge tone={STEP_TONES[status.state]}>{stepStates[status.state]}</Badge></td>
        <td>{#if status.run}<a class="mono" href={links.run(status.run)}>{status.run}</a>{:else}{DASH}{/if}</td>
        <td><Time ms={status.ended} /></td>
        <td>
          <span class="truncate result mono" title={status.result}>{withLineBreaks(status.result)}</span>
          <span class="truncate result muted small" title={status.note}>{status.note}</span>
        </td>
        <td class="actions">
          {#if resumable || isOpen(run.state)}
            {#if status.state === "AWAITING_APPROVAL"}
              <StepAction {id} step={status.step.name} action="approve" />
              <StepAction {id} step={status.step.name} action="reject" />
            {:else if status.state === "FAILED" || status.state === "UNKNOWN"}
              <StepAction {id} step={status.step.name} action="retry" />
              <StepAction {id} step={status.step.name} action="skip" />
            {/if}
          {/if}
        </td>
      {/snippet}
    </Table>
  {/snippet}
</Load>

<style>
  .result { max-width: 320px; }
</style>
