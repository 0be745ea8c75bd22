<!-- @component Shows why Spring would fail to load this content. The warning does not prevent a publish. -->
<script lang="ts">
  import { post, scopes, session } from "../../lib";
  import type { SyntaxCheck } from "../../lib/api";
  import { Notice } from "../../ui";
  import { m } from "./messages";

  const DEBOUNCE_MS = 300;

  const { dataId, format, content }: { dataId: string; format: string; content: string } = $props();

  let warning: SyntaxCheck["warning"] = $state.raw();
  // A string compares by value, so a live update of the page does not repeat the check.
  const request = $derived(JSON.stringify({ type: format, data_id: dataId, content }));

  $effect(() => {
    if (!session.mayWrite(scopes.config())) return;

    const body = request;
    let isCurrent = true;
    const timer = setTimeout(async () => {
      // The check is only advice, so the form works without it.
      const result = await post<SyntaxCheck>("/config/v1/check", body).catch(() => undefined);
      if (isCurrent) warning = result?.warning;
    }, DEBOUNCE_MS);

    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  });
</script>

{#if warning}
  <Notice tone="warn">
    <strong>{m.formatWarning}</strong>
    <p class="small">{m.position(warning.line, warning.column)} <span lang="en">{warning.message}</span></p>
  </Notice>
{/if}
