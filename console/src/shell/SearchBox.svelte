<!-- @component The dialog that finds any page or object. -->
<script lang="ts">
  import { fetched, href, links, namespaceLabel, navigate, translate, url } from "../lib";
  import type { SearchHit, SearchResults } from "../lib/api";
  import { Badge, ErrorNotice, Icon } from "../ui";
  import { kindNames, m } from "./messages";
  import { ENTRIES, isVisible } from "./navigation";

  const DEBOUNCE_MS = 150;
  const { onclose }: { onclose: () => void } = $props();

  const id = $props.id();
  let dialog: HTMLDialogElement;
  let text = $state("");
  let query = $state("");
  let active = $state(0);
  /** Set if the user pressed Enter before the results arrived, as is usual after pasting an ID. */
  let opensFirstResult = $state(false);

  const results = fetched<SearchResults>(() => query && url("/search", { q: query }));
  const needle = $derived(text.trim());
  const isPending = $derived(needle !== query || results.loading);
  const pages = $derived(
    ENTRIES.filter((entry) => isVisible(entry) && `${m[entry.label]} ${entry.path}`.toLowerCase().includes(needle.toLowerCase())),
  );
  const options = $derived([
    ...pages.map((entry) => ({ kind: m.page, name: m[entry.label], context: "", link: href(entry.path) })),
    ...(results.data?.hits ?? []).map((hit) => ({
      kind: translate(kindNames, hit.kind),
      name: hit.name || hit.id,
      context: [hit.namespace && namespaceLabel(hit.namespace), hit.group, hit.topic].filter(Boolean).join(" · "),
      link: linkTo(hit),
    })),
  ]);

  function linkTo({ kind, id, name, namespace, group }: SearchHit): string {
    if (kind === "config") return links.config(namespace ?? "", group ?? "", name);
    return kind === "machine" ? links.machine(id, namespace ?? "") : links[kind](id);
  }

  function open(index: number) {
    const link = options[index]?.link;
    if (!link) return;
    dialog.close();
    navigate(link);
  }

  function onkeydown(event: KeyboardEvent) {
    if (event.isComposing) return;
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && options.length) active = (active + step + options.length) % options.length;
    else if (event.key !== "Enter") return;
    else if (isPending && active >= pages.length) opensFirstResult = true;
    else open(active);
    event.preventDefault();
  }

  $effect(() => dialog.showModal());
  $effect(() => {
    const next = needle;
    active = 0;
    opensFirstResult = false;
    const timer = setTimeout(() => (query = next), DEBOUNCE_MS);
    return () => clearTimeout(timer);
  });
  $effect(() => {
    if (opensFirstResult && !isPending) open(0);
  });
  $effect(() => document.getElementById(`${id}-${active}`)?.scrollIntoView({ block: "nearest" }));
</script>

<dialog bind:this={dialog} aria-label={m.searchAnything} {onclose} onclick={(event) => event.target === dialog && dialog.close()}>
  <label>
    <Icon name="search" size={18} />
    <input
      role="combobox"
      aria-label={m.searchAnything}
      aria-controls={id}
      aria-expanded={options.length > 0}
      aria-activedescendant={options.length ? `${id}-${active}` : undefined}
      placeholder={m.searchAnything}
      autocomplete="off"
      spellcheck="false"
      bind:value={text}
      {onkeydown}
    />
  </label>
  <div {id} class="options" role="listbox" aria-label={m.searchResults} aria-busy={isPending} hidden={!options.length}>
    {#each options as option, index (index)}
      <a id="{id}-{index}" href={option.link} role="option" tabindex="-1" aria-selected={index === active} onclick={() => dialog.close()}>
        <span class="truncate">{option.name}</span>
        <span class="truncate muted small">{option.context}</span>
        <span class="push"><Badge>{option.kind}</Badge></span>
      </a>
    {/each}
  </div>
  {#if results.error}<div class="padded"><ErrorNotice error={results.error} /></div>
  {:else if !options.length && !isPending}<p class="padded" role="status">{m.noResults}</p>{/if}
  <p class="hint muted small">{m.searchHint}</p>
</dialog>

<style>
  dialog { width: 640px; margin-top: 12vh; }
  label { display: flex; align-items: center; padding: 0 16px; border-bottom: 1px solid var(--border); color: var(--muted); }
  input { flex: 1; height: 50px; border: 0; outline: 0; font-size: 15px; }
  .options { max-height: 50vh; padding: 6px; overflow-y: auto; }
  a { display: flex; align-items: center; gap: 10px; height: 36px; padding: 0 10px; border-radius: 7px; color: inherit; }
  a:hover { background: var(--hover); text-decoration: none; }
  a[aria-selected="true"] { background: var(--accent-bg); }
  .hint { padding: 8px 16px; border-top: 1px solid var(--border); background: var(--hover); }
</style>
