<script lang="ts">
  // A shell command with a button that copies it.
  import { forThisNode, straight } from "../lib/words";
  const { line: plain }: { line: string } = $props();
  const line = $derived(forThisNode(plain));
  let copied = $state(false);
  async function copy() {
    await navigator.clipboard.writeText(line);
    copied = true;
    setTimeout(() => (copied = false), 1500);
  }
</script>

<div class="command"><code>{straight(line)}</code><button type="button" onclick={copy}>{copied ? "Copied" : "Copy"}</button></div>

<style>
  .command { display: flex; gap: 10px; align-items: center; background: var(--well); border-radius: 7px; padding: 7px 8px 7px 12px; }
  button { margin-left: auto; font-size: 12px; padding: 2px 9px; flex: none; }
</style>
