<!-- @component Opens the editor for a configuration, or for a new one. It is disabled, with the reason, without write access. -->
<script lang="ts">
  import type { Snippet } from "svelte";
  import { href, navigate, scopes, session } from "../../lib";
  import { editLink, type ItemKey } from "./item";

  interface Props {
    key?: ItemKey;
    gray?: boolean;
    class?: string;
    children: Snippet;
  }
  const { key, gray, class: classes, children }: Props = $props();

  const denial = $derived(session.denial(scopes.config(key)));
  const link = $derived(key ? editLink(key, { gray }) : href(["configs", "new"]));
</script>

<button type="button" class={classes} disabled={!!denial} title={denial} onclick={() => navigate(link)}>{@render children()}</button>
