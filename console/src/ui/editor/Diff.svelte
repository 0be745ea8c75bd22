<!-- @component The differences between two texts. -->
<script lang="ts">
  import { MediaQuery } from "svelte/reactivity";
  import ErrorNotice from "../ErrorNotice.svelte";
  import { m } from "../messages";
  import type { Language } from "../types";

  const props: { before: string; after: string; beforeLabel: string; afterLabel: string; language?: Language } = $props();
  // Derived values change only if the text does, so a live update with the same text keeps the scroll position.
  const { before, after, beforeLabel, afterLabel, language = "text" } = $derived(props);

  // The editor stores lines without their ends, so it cannot show this difference.
  const LINE_ENDS: Record<string, string> = { "\r\n": "CRLF", "\n": "LF", "\r": "CR" };
  const endsOf = (text: string) => [...new Set(text.match(/\r\n?|\n/g))].map((end) => LINE_ENDS[end]).sort().join(" + ");
  const linesOf = (text: string) => text.replace(/\r\n?/g, "\n");
  const endsBefore = $derived(endsOf(before));
  const endsAfter = $derived(endsOf(after));
  const differsInEnds = $derived(endsBefore && endsAfter && (endsBefore !== endsAfter || linesOf(before) === linesOf(after)));

  const isNarrow = new MediaQuery("(max-width: 700px)");
  let host: HTMLElement;
  let module: typeof import("./codemirror") | undefined = $state.raw();
  let error: unknown = $state.raw();
  import("./codemirror").then(
    (loaded) => (module = loaded),
    (thrown) => (error = thrown),
  );

  $effect(() => {
    const view = module?.createDiff(
      host,
      { text: before, label: beforeLabel },
      { text: after, label: afterLabel },
      language,
      isNarrow.current,
    );
    return () => view?.destroy();
  });
</script>

<ErrorNotice {error} />
<div class="diff" aria-busy={!module && !error}>
  <div class="labels small"><span class="bad">− {beforeLabel}</span><span class="good">+ {afterLabel}</span></div>
  {#if before === after}<p class="muted small">{m.identical}</p>
  {:else if differsInEnds}<p class="warn small">{m.lineEndsDiffer(endsBefore, endsAfter)}</p>{/if}
  <div class="host" bind:this={host}></div>
</div>

<style>
  .diff { --editor-min: 0; --editor-max: none; border: 1px solid var(--border); border-radius: 8px; overflow: clip; }
  .labels {
    display: grid; grid-template-columns: 1fr 1fr; border-bottom: 1px solid var(--border); background: var(--hover); font-weight: 500;
  }
  span, p { padding: 6px 12px; }
  .host { min-height: 36px; max-height: 55vh; overflow-y: auto; }
</style>
