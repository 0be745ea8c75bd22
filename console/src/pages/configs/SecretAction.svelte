<!-- @component Creates a secret, or changes the value and the lists of one. -->
<script lang="ts">
  import { cli, common, path, PUBLIC_NAMESPACE, put, route } from "../../lib";
  import type { Secret } from "../../lib/api";
  import { Action, Field } from "../../ui";
  import { secretMessages as m } from "./messages";
  import NamespaceField from "./NamespaceField.svelte";

  const { secret }: { secret?: Secret } = $props();

  const initialForm = () => ({
    namespace: secret?.namespace ?? (route.namespace || PUBLIC_NAMESPACE),
    name: secret?.name ?? "",
    value: "",
    configs: secret?.configs.join(",") ?? "",
    users: secret?.users.join(",") ?? "",
    applications: secret?.applications.join(",") ?? "",
  });
  let form = $state(initialForm());
  let opened = initialForm();

  /** A list that the user has not edited is not sent, so that another administrator's change of it stays. */
  const editedList = (field: "configs" | "users" | "applications") =>
    secret && form[field] === opened[field] ? undefined : form[field].split(/[,，\s]+/).filter(Boolean);

  function run() {
    const lists = { configs: editedList("configs"), users: editedList("users"), applications: editedList("applications") };
    return put(path`/config/v1/secrets/${form.namespace}/${form.name}`, { value: form.value || undefined, ...lists });
  }

  const { configs, users, applications } = $derived(form);
  const flags = $derived({ configs, users, applications, "keep-value": !!secret && !form.value });
</script>

<Action
  role="admin"
  small={!!secret}
  icon={secret ? undefined : "plus"}
  label={secret ? common.edit : m.create}
  title={secret && m.editTitle(secret.name)}
  submit={common.save}
  onopen={() => (form = opened = initialForm())}
  command={form.name && cli("config", "secret", "put", `${form.namespace}/${form.name}`, flags)}
  {run}
  done={m.saved(form.name)}
  ondone={() => (form.value = "")}
>
  {#if !secret}
    <NamespaceField label={common.namespace} isAllowed={() => true} bind:value={form.namespace} />
    <Field label={common.name} required mono bind:value={form.name} />
  {/if}
  <Field label={m.value} type="password" autocomplete="new-password" required={!secret} hint={secret && m.keptValue} bind:value={form.value} />
  <Field label={m.configs} hint={m.configsHint} required mono bind:value={form.configs} />
  <Field label={m.users} hint={m.usersHint} mono bind:value={form.users} />
  <Field label={m.applications} mono bind:value={form.applications} />
</Action>
