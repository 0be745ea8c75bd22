<script lang="ts">
  import { cli, common, DASH, Edit, get, pagedList, url, type Rows } from "../../lib";
  import type { AccessKey } from "../../lib/api";
  import { Action, Detail, Details, Dialog, Field, Notice, Table, type Column } from "../../ui";
  import { createKey, deleteKey, KINDS } from "./access-keys";
  import { creationEffects, deletionEffects, keyKinds, m } from "./messages";

  const list = pagedList<Rows<AccessKey>>("/access-keys", undefined, { intervalMs: 5000 });
  const kinds = KINDS.map((value) => ({ value, label: keyKinds[value] }));
  const columns: Column<AccessKey>[] = [
    { title: m.accessKey, sort: "name" },
    { title: m.usedBy, sort: "kind" },
    { title: m.permissions },
    { title: common.actions, hideTitle: true },
  ];

  const edit = new Edit({
    blank: { kind: "mq" as AccessKey["kind"], name: "", permissions: "" },
    nameOf: ({ kind, name }) => [kind, name],
    labels: { kind: [m.usedBy, keyKinds], name: m.accessKey, permissions: m.permissions },
    async read({ kind, name }) {
      const { rows } = await get<Rows<AccessKey>>(url("/access-keys", { contains: name }));
      const stored = rows.find((key) => key.kind === kind && key.name === name);
      // A key is never edited. The user may only confirm that a new one replaces it.
      return stored && { form: { kind, name, permissions: stored.permissions.join(" ") }, version: undefined };
    },
  });
  const form = $derived(edit.form);
  let secret = $state("");
  const draft = $derived({ ...form, permissions: form.kind === "mq" ? form.permissions.split(/\s+/).filter(Boolean) : [] });
</script>

<Table
  label={m.keys}
  {list}
  rows={list.data?.rows}
  {columns}
  key={({ kind, name }) => `${kind} ${name}`}
  search={common.search}
  empty={m.noKeys}
>
  {#snippet toolbar()}
    <span class="push"></span>
    <Action
      role="admin"
      icon="plus"
      label={m.createKey}
      submit={common.create}
      command={form.name && cli(form.kind, "key", "put", form.name, ...draft.permissions)}
      {edit}
      onopen={() => edit.start()}
      run={() => edit.save((_, { version }) => createKey(draft, version))}
      ondone={(created) => (secret = created)}
    >
      <Field label={m.usedBy} options={kinds} hint={creationEffects[form.kind]} bind:value={form.kind} />
      <Field label={form.kind === "config" ? m.appId : m.accessKey} mono required bind:value={form.name} />
      {#if form.kind === "mq"}
        <Field label={m.permissions} hint={m.permissionsHint} placeholder="send:orders" mono required bind:value={form.permissions} />
      {/if}
      {#if edit.conflict || edit.base.version !== 0}<Notice tone="warn">{m.replacesKey}</Notice>{/if}
    </Action>
  {/snippet}
  {#snippet row(key)}
    <td class="mono"><strong>{key.name}</strong></td>
    <td class="nowrap">{keyKinds[key.kind]}</td>
    <td class="mono muted">{key.permissions.join(" ") || DASH}</td>
    <td class="actions">
      <Action
        small
        danger
        role="admin"
        label={common.delete}
        title={m.deleteKey(key.name)}
        effect={deletionEffects[key.kind](key.name)}
        command={cli(key.kind, "key", "delete", key.name)}
        run={() => deleteKey(key)}
        done={m.deleted(key.name)}
      />
    </td>
  {/snippet}
</Table>
<Dialog title={m.keyCreated(form.name)} bind:open={() => !!secret, () => (secret = "")}>
  <Notice tone="warn">{m.copySecret}</Notice>
  <Details>
    <Detail label={m.accessKey} value={form.name} mono copy wide />
    <Detail label={m.secret} value={secret} mono copy wide />
  </Details>
</Dialog>
