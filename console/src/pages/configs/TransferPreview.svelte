<!-- @component Runs a clone or an import as a dry run, and lists what it would do. -->
<script lang="ts">
  import { common } from "../../lib";
  import { Badge, ErrorNotice, Notice, Table } from "../../ui";
  import { m } from "./messages";
  import { loadPreview, type Preview, type Transfer } from "./transfer-preview";

  const DEBOUNCE_MS = 200;
  const TONES = { invalid: "bad", conflict: "warn", new: "good", same: "neutral" } as const;

  let { transfer, preview = $bindable() }: { transfer: Transfer; preview: Preview | undefined } = $props();

  const { target, policy } = $derived(transfer);
  const report = $derived(preview?.report);
  let error: unknown = $state.raw();
  const conflicts = $derived(report?.entries.filter((entry) => entry.status === "conflict").length ?? 0);
  const entries = $derived(
    report && Object.keys(TONES).flatMap((status) => report?.entries.filter((entry) => entry.status === status) ?? []),
  );

  $effect(() => {
    const request = transfer;
    let isCurrent = true;
    preview = error = undefined;
    const timer = setTimeout(() => {
      loadPreview(request).then(
        (result) => isCurrent && (preview = result),
        (thrown) => isCurrent && (error = thrown),
      );
    }, DEBOUNCE_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  });
</script>

{#if error}
  <ErrorNotice {error} />
{:else}
  {#if report?.aborted}<Notice tone="warn">{m.willAbort}</Notice>
  {:else if conflicts && policy === "overwrite"}<Notice tone="warn">{m.willOverwrite(conflicts, target)}</Notice>{/if}
  {#if report?.unrecognized.length}<Notice>{m.unrecognized(report.unrecognized.slice(0, 10).join(", "))}</Notice>{/if}
  <Table label={m.preview} rows={entries} columns={[m.dataId, m.group, common.status]}>
    {#snippet row(entry)}
      <td>
        {entry.data_id}
        {#if entry.error}<p class="small bad" lang="en">{entry.error}</p>{/if}
        {#if entry.warning}<p class="small warn">{m.formatWarning} <span lang="en">{entry.warning}</span></p>{/if}
      </td>
      <td>{entry.group}</td>
      <td class="nowrap">
        <Badge tone={TONES[entry.status]}>{m[entry.status]}</Badge>
        {#if entry.status === "conflict" && policy !== "abort"}
          <span class="muted small">{policy === "skip" ? m.skip : m.overwrite}</span>
        {/if}
      </td>
    {/snippet}
  </Table>
{/if}
