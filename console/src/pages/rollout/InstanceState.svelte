<script lang="ts">
  import { translate } from "../../lib";
  import type { AppInstance } from "../../lib/api";
  import { Badge } from "../../ui";
  import { drainStates, m } from "./messages";

  const { instance }: { instance: AppInstance } = $props();

  const TONES = { draining: "warn", drained: "info", stopped: "neutral", warming_up: "info" } as const;
</script>

{#if instance.drain?.state === "drained" && instance.drain.is_incomplete}
  <Badge tone="warn">{m.partlyDrained}</Badge>
{:else if instance.drain}
  <Badge tone={TONES[instance.drain.state]}>{translate(drainStates, instance.drain.state)}</Badge>
{:else}
  <Badge>{m.connected}</Badge>
{/if}
{#if instance.drain?.is_held}<Badge>{m.held}</Badge>{/if}
{#if instance.ambiguity}<Badge tone="warn" title={instance.ambiguity}>{m.ambiguous}</Badge>{/if}
