<script lang="ts">
  // User-supplied text, shown verbatim. It can be focused, so that long text can be scrolled with the keyboard.
  const { text }: { text: string | undefined } = $props();
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex -->
<pre tabindex="0">{text}</pre>
