<script lang="ts">
  // A status badge. It has a label and an icon, so that it does not depend on colour alone.
  import type { Snippet } from "svelte";
  type Kind = "good" | "wait" | "bad" | "run" | "off";
  const { kind, children }: { kind: Kind; children: Snippet } = $props();
  const signs: Record<Kind, string> = { good: "✓", wait: "◷", bad: "!", run: "▸", off: "↶" };
</script>

<span class="say {kind}"><span aria-hidden="true">{signs[kind]}</span> {@render children()}</span>

<style>
  .say { display: inline-flex; align-items: center; gap: 6px; font-size: 13px; line-height: 22px; padding: 0 9px 0 7px; border-radius: 11px; font-weight: 600; white-space: nowrap; }
  .good { color: var(--good); background: var(--good-bg); }
  .wait { color: var(--wait); background: var(--wait-bg); }
  .bad { color: var(--bad); background: var(--bad-bg); }
  .run { color: var(--run); background: var(--run-bg); }
  .off { color: var(--off); background: var(--off-bg); }
</style>
