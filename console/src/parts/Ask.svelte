<script lang="ts">
  // An action button with a confirmation dialog that explains the effect. The safe choice is highlighted.
  import { live } from "../lib/live.svelte";
  import { straight } from "../lib/words";
  import Command from "./Command.svelte";
  interface Props {
    label: string;
    title?: string;
    /** Description of the action's effect, especially on money. */
    means: string;
    command: string;
    run: () => Promise<string | undefined>;
    isSafe?: boolean;
  }
  const { label, title = label, means, command, run, isSafe = false }: Props = $props();
  let dialog: HTMLDialogElement;
  let refused = $state("");
  let isBusy = $state(false);
  const id = $props.id();
  const mayNot = $derived(live.user?.role === "viewer");

  async function go() {
    isBusy = true;
    refused = (await run()) ?? "";
    isBusy = false;
    // The change may already have removed this component from the page.
    if (!refused) dialog?.close();
  }
</script>

<button type="button" class={isSafe ? "main" : ""} disabled={mayNot} onclick={() => { refused = ""; dialog.showModal(); }}>{label}{mayNot ? " (operators only)" : isSafe ? "" : "…"}</button>
<dialog bind:this={dialog} aria-labelledby={id}>
  <h2 {id}>{straight(title)}</h2>
  <p>{straight(means)}</p>
  <Command line={command} />
  {#if refused}<p class="refused" role="alert">{refused}</p>{/if}
  <div class="row">
    <button type="button" class={isSafe ? "" : "main"} onclick={() => dialog.close()}>Cancel</button>
    <button type="button" class={isSafe ? "main" : ""} disabled={isBusy} onclick={go}>{label}</button>
  </div>
</dialog>

<style>
  dialog { border: 1px solid var(--line); border-radius: 12px; background: var(--card); color: var(--ink); padding: 22px; max-width: 500px; width: calc(100vw - 32px); }
  dialog[open] { display: grid; gap: 14px; }
  dialog::backdrop { background: rgb(0 0 0 / 0.45); }
  .row { display: flex; gap: 10px; justify-content: flex-end; }
  .refused { color: var(--bad); }
</style>
