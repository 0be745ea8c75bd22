<!-- @component A form field that selects one of the namespaces for which the user has the necessary right. -->
<script lang="ts">
  import { fetched } from "../../lib";
  import type { NamespaceList } from "../../lib/api";
  import { Field } from "../../ui";

  interface Props {
    label: string;
    value: string;
    isAllowed: (namespace: string) => boolean;
    disabled?: boolean;
  }
  let { label, value = $bindable(), isAllowed, disabled }: Props = $props();

  const list = fetched<NamespaceList>("/config/v1/namespaces");

  const allowed = $derived(list.data?.namespaces.filter(({ id }) => isAllowed(id)) ?? []);
  const options = $derived.by(() => {
    const known = allowed.map(({ id, name }) => ({ value: id, label: name === id ? id : `${name} (${id})` }));
    return known.some((option) => option.value === value) ? known : [{ value, label: value }, ...known];
  });

  // The form's default is `public` or the header's namespace, for which the user may have no right.
  $effect(() => {
    if (value && !disabled && !isAllowed(value) && allowed[0]) value = allowed[0].id;
  });
</script>

<Field {label} {options} {disabled} required bind:value />
