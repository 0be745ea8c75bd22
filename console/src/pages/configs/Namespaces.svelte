<script lang="ts">
  import { cli, common, DASH, del, Edit, formatNumber, get, href, namespaceLabel, pagedList, path, PUBLIC_NAMESPACE, put, url } from "../../lib";
  import type { Namespace, NamespaceList } from "../../lib/api";
  import { NAMESPACE_TONES, namespaceTone, setNamespaceTone } from "../../lib/namespaces.svelte";
  import { Action, Copy, Field, NamespaceBadge, Page, Select, Table, type Column } from "../../ui";
  import { nameError } from "./item";
  import { m, toneNames } from "./messages";

  const list = pagedList<NamespaceList>("/config/v1/namespaces", undefined, { intervalMs: 5000 });
  const tones = NAMESPACE_TONES.map((value) => ({ value, label: toneNames[value] }));
  const columns: Column<Namespace>[] = [
    { title: common.name, sort: "name" },
    { title: m.namespaceId, sort: "id" },
    { title: common.description },
    { title: m.configCount, sort: "configs", numeric: true },
    { title: m.color },
    { title: common.actions, hideTitle: true },
  ];

  const edit = new Edit({
    blank: { id: "", name: "", description: "" },
    labels: { id: m.namespaceId, name: common.name, description: common.description },
    async read({ id }) {
      const { namespaces } = await get<NamespaceList>(url("/config/v1/namespaces", { contains: id }));
      const stored = namespaces.find((namespace) => namespace.id === id);
      // A namespace that exists only through its configurations has the version 0.
      return stored && { form: { id, name: stored.name, description: stored.description }, version: stored.version, source: stored };
    },
  });
  const form = $derived(edit.form);
  const saving = $derived({
    edit,
    command: form.id && cli("config", "namespace", "put", form.id, { name: form.name, description: form.description }),
    run: () =>
      edit.save(({ id, ...settings }, { version }) =>
        put(url(path`/config/v1/namespaces/${id}`, { expected_version: version }), { ...settings, create: !edit.base.source }),
      ),
    done: m.savedNamespace(form.id),
  });
</script>

{#snippet fields()}
  <Field label={common.name} placeholder={form.id} bind:value={form.name} />
  <Field label={common.description} type="textarea" bind:value={form.description} />
{/snippet}

<Page title={m.namespaces} subtitle={m.namespacesSubtitle}>
  {#snippet actions()}
    <Action
      primary
      icon="plus"
      label={m.createNamespace}
      submit={common.create}
      onopen={() => edit.start()}
      {...saving}
    >
      <Field label={m.namespaceId} hint={m.namespaceIdHint} required error={nameError(form.id)} bind:value={form.id} />
      {@render fields()}
    </Action>
  {/snippet}
  <Table label={m.namespaces} {list} rows={list.data?.namespaces} {columns} key={({ id }) => id} search={common.search}>
    {#snippet row({ id, name, description, configs })}
      <td><a class="truncate" href={href("configs", { ns: id })}>{name}</a></td>
      <td class="nowrap"><NamespaceBadge namespace={id} showsId /> <Copy text={id} /></td>
      <td class="muted"><span class="truncate" title={description}>{description || DASH}</span></td>
      <td class="num">{formatNumber(configs)}</td>
      <td><Select label={m.color} options={tones} bind:value={() => namespaceTone(id), (tone) => setNamespaceTone(id, tone)} /></td>
      <td class="actions">
        {#if id !== PUBLIC_NAMESPACE}
          <Action
            small
            label={common.edit}
            title={m.editNamespace(namespaceLabel(id))}
            submit={common.save}
            onopen={() => edit.load({ id })}
            {...saving}
          >
            {@render fields()}
          </Action>
          <Action
            small
            danger
            label={common.delete}
            title={m.deleteNamespace(namespaceLabel(id))}
            effect={m.deleteNamespaceEffect(namespaceLabel(id))}
            command={cli("config", "namespace", "delete", id)}
            run={() => del(path`/config/v1/namespaces/${id}`)}
            done={m.deletedNamespace(id)}
          />
        {/if}
      </td>
    {/snippet}
  </Table>
</Page>
