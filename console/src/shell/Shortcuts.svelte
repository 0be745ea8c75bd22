<!-- @component Handles the keyboard shortcuts, and shows the dialog that lists them. -->
<script lang="ts">
  import { href, navigate } from "../lib";
  import { Dialog } from "../ui";
  import { m } from "./messages";
  import { ENTRIES, isVisible } from "./navigation";

  let { open = $bindable(), onsearch }: { open: boolean; onsearch: () => void } = $props();

  const entries = $derived(ENTRIES.filter((entry) => entry.key && isVisible(entry)));
  let previousKey = "";

  /** Moves the focus to the first link of an adjacent table row. */
  function moveRow(step: number, from: Element) {
    const rows = [...document.querySelectorAll("main tbody tr:has(a)")];
    const index = rows.findIndex((row) => row.contains(from));
    rows[Math.max(0, Math.min(rows.length - 1, index + step))]?.querySelector("a")?.focus();
  }

  function onkeydown(event: KeyboardEvent) {
    if (document.querySelector("dialog[open]") || event.isComposing) return;
    const { key } = event;
    // The editor is in a shadow root, so `event.target` would be its host.
    const target = event.composedPath()[0] as HTMLElement;
    const entry = previousKey === "g" && entries.find((candidate) => candidate.key === key);
    const isInRow = !!target.closest("tbody");
    previousKey = "";
    if ((event.ctrlKey || event.metaKey) && key === "k") onsearch();
    else if (event.ctrlKey || event.metaKey || event.altKey) return;
    else if (target.matches("input[type=search]") && key === "ArrowDown") moveRow(1, target);
    else if (target.isContentEditable || target.matches("input:not([type=checkbox]), textarea, select")) return;
    else if (entry) navigate(href(entry.path));
    else if (key === "g") previousKey = key;
    else if (key === "?") open = true;
    else if (key === "/") focusFilter();
    else if (key === "j" || (key === "ArrowDown" && isInRow)) moveRow(1, target);
    else if (key === "k" || (key === "ArrowUp" && isInRow)) moveRow(-1, target);
    else return;
    event.preventDefault();
  }

  function focusFilter() {
    const filter = document.querySelector<HTMLElement>("main input[type=search]");
    if (filter) filter.focus();
    else onsearch();
  }
</script>

<svelte:window {onkeydown} />

<Dialog bind:open title={m.shortcuts}>
  <dl>
    <div><dt>{m.searchAnything}</dt><dd><kbd>Ctrl</kbd> <kbd>K</kbd></dd></div>
    <div><dt>{m.filterList}</dt><dd><kbd>/</kbd></dd></div>
    <div><dt>{m.moveRow}</dt><dd><kbd>j</kbd> <kbd>k</kbd></dd></div>
    <div><dt>{m.openRow}</dt><dd><kbd>Enter</kbd></dd></div>
    {#each entries as entry (entry.path)}
      <div><dt>{m[entry.label]}</dt><dd><kbd>g</kbd> <kbd>{entry.key}</kbd></dd></div>
    {/each}
  </dl>
</Dialog>

<style>
  dl { display: grid; grid-template-columns: repeat(auto-fit, minmax(220px, 1fr)); gap: 8px 32px; }
  dl div { display: flex; justify-content: space-between; }
</style>
