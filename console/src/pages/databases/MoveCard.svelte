<script lang="ts">
  import { DASH, formatDuration, formatNumber, formatPercent, formatSeconds, translate } from "../../lib";
  import type { MoveStatus } from "../../lib/api";
  import { Badge, Card, Detail, Details, Notice, Time } from "../../ui";
  import { m, movePhases } from "./messages";

  const { status }: { status: MoveStatus } = $props();

  const isScanning = $derived(status.phase === "copying" || status.phase === "verifying");
  const hasProblems = $derived(status.problems.length > 0 || status.differences > 0);
</script>

<Card title={m.moveOf(status.database)}>
  <div class="stack tight">
    {#each status.problems as problem (problem)}<Notice tone="bad">{problem}</Notice>{/each}
    {#if status.yields_to}<Notice tone="info">{m.waitingFor(status.yields_to)}</Notice>{/if}
    <Details>
      <Detail label={m.movePhase}><Badge tone={hasProblems ? "bad" : "info"}>{translate(movePhases, status.phase)}</Badge></Detail>
      <Detail label={m.tablesInUse} value={status.is_switched ? m.newTables : m.oldTables} />
      <Detail label={m.proxy} value={status.proxy} mono />
      {#if isScanning}
        <Detail
          label={m.progress}
          value={m.rowsOf(formatNumber(status.rows_done), formatNumber(status.rows_total), formatPercent(status.rows_done / Math.max(status.rows_total, 1)))}
        />
        <Detail label={m.timeLeft} value={typeof status.remaining_seconds === "number" ? formatSeconds(status.remaining_seconds) : DASH} />
      {/if}
      <Detail label={m.moveLag} value={formatDuration(status.lag_ms)} />
      <Detail label={m.deferredRows} value={formatNumber(status.pending_rows)} />
      <Detail label={m.verified}>
        {#if typeof status.verified_ms === "number"}
          <Time ms={status.verified_ms} relative />
          <Badge tone={status.differences > 0 ? "bad" : "good"}>{status.differences > 0 ? m.differences(status.differences) : m.equal}</Badge>
        {:else}
          {m.notVerified}
        {/if}
      </Detail>
    </Details>
  </div>
</Card>
