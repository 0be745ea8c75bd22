<script lang="ts">
  import { cli, common, DASH, del, Edit, formatNumber, get, href, isProtected, namespaceLabel, pagedList, path, PUBLIC_NAMESPACE, put, scopes, url, type Approval } from "../../lib";
  import type { Namespace, NamespaceList } from "../../lib/api";
  import { NAMESPACE_TONES, namespaceTone, setNamespaceTone } from "../../lib/namespaces.svelte";
  import { Action, Badge, Copy, Field, NamespaceBadge, Page, Select, Table, type Column } from "../../ui";
  import { nameError } from "./item";
  import { m, toneNames } from "./messages";
  import ProtectAction from "./ProtectAction.svelte";

  /** The names and descriptions of namespaces are configurations in this group of `public`. */
  const NAMESPACES_GROUP = "nacos.namespaces";
  const scopeOf = (id?: string) => scopes.config({ namespace: PUBLIC_NAMESPACE, group: NAMESPACES_GROUP, data_id: id });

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
    nameOf: ({ id }) => id,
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
    // The commands for namespaces cannot propose.
    command: isProtected(PUBLIC_NAMESPACE) ? undefined : form.id && cli("config", "namespace", "put", form.id, { name: form.name, description: form.description }),
    run: (approval: Approval) =>
      edit.save(({ id, ...settings }, { version }) => {
        const query = { expected_version: version, ...approval.queryFor(PUBLIC_NAMESPACE) };
        return put(url(path`/config/v1/namespaces/${id}`, query), { ...settings, create: !edit.base.source });
      }),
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
      candidates={[scopeOf()]}
      changes={scopeOf(form.id || undefined)}
      onopen={() => edit.start()}
      {...saving}
    >
      <Field label={m.namespaceId} hint={m.namespaceIdHint} required error={nameError(form.id)} bind:value={form.id} />
      {@render fields()}
    </Action>
  {/snippet}
  <Table label={m.namespaces} {list} rows={list.data?.namespaces} {columns} key={({ id }) => id} search={common.search}>
    {#snippet row({ id, name, description, configs, protected: needsApproval })}
      <td><a class="truncate" href={href("configs", { ns: id })}>{name}</a>{#if needsApproval}<Badge tone="warn">{m.protected}</Badge>{/if}</td>
      <td class="nowrap"><NamespaceBadge namespace={id} showsId /> <Copy text={id} /></td>
      <td class="muted"><span class="truncate" title={description}>{description || DASH}</span></td>
      <td class="num">{formatNumber(configs)}</td>
      <td><Select label={m.color} options={tones} bind:value={() => namespaceTone(id), (tone) => setNamespaceTone(id, tone)} /></td>
      <td class="actions">
        <ProtectAction {id} protects={!needsApproval} />
        {#if id !== PUBLIC_NAMESPACE}
          <Action
            small
            label={common.edit}
            title={m.editNamespace(namespaceLabel(id))}
            submit={common.save}
            changes={scopeOf(id)}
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
            command={isProtected(PUBLIC_NAMESPACE) ? undefined : cli("config", "namespace", "delete", id)}
            changes={scopeOf(id)}
            run={(approval) => del(url(path`/config/v1/namespaces/${id}`, approval.queryFor(PUBLIC_NAMESPACE)))}
            done={m.deletedNamespace(id)}
          />
        {/if}
      </td>
    {/snippet}
  </Table>
</Page>
