<!-- @component Clones `items` to a namespace, or imports a zip file if there are none. A dry run previews the conflicts. -->
<script lang="ts">
  import { approvalFlags, cli, common, isProtected, namespaceId, namespaceLabel, path, post, route, session, url, type Approval } from "../../lib";
  import type { TransferReport } from "../../lib/api";
  import { Action, Field } from "../../ui";
  import { itemName, nameError, wholeNamespace, type ItemKey } from "./item";
  import { m } from "./messages";
  import NamespaceField from "./NamespaceField.svelte";
  import { changedEntries, loadPreview, type Preview } from "./transfer-preview";
  import TransferPreview from "./TransferPreview.svelte";

  const NAMES_MAX = 5;
  const { items, ondone }: { items?: ItemKey[]; ondone?: () => void } = $props();

  const policies = (["abort", "skip", "overwrite"] as const).map((value) => ({ value, label: m[value] }));
  let form = $state({ target: "", policy: "abort", group: "", dataId: "" });
  let file: File | undefined = $state.raw();
  let preview: Preview | undefined = $state.raw();

  const single = $derived(items?.length === 1 ? items[0] : undefined);
  const isRenamed = $derived(!!single && (form.group !== single.group || form.dataId !== single.data_id));
  const renaming = $derived(isRenamed ? { to_group: form.group, to_data_id: form.dataId } : {});
  // A string compares by value, so a live update of the list does not repeat the dry run.
  const body = $derived(
    items ? JSON.stringify({ items: items.map(({ namespace, group, data_id }) => ({ namespace, group, data_id, ...renaming })) }) : file,
  );
  const base = $derived(path`/config/v1/namespaces/${form.target}/${items ? "clone" : "import"}`);
  const transfer = $derived({ base, body, target: form.target, policy: form.policy });
  const command = $derived.by(() => {
    const existing = form.policy !== "abort" && form.policy;
    if (!form.target || isRenamed) return undefined;
    if (items) return cli("config", "clone", ...items.map(itemName), { to: form.target, existing }, approvalFlags(form.target));
    // The command for an import cannot propose.
    if (isProtected(form.target)) return undefined;
    return file && cli("config", "import", file.name, { namespace: form.target, existing });
  });

  const mayWrite = (namespace: string) => session.mayWrite(wholeNamespace(namespace));

  function onopen() {
    form = {
      target: items ? "" : namespaceId(route.namespace),
      policy: "abort",
      group: single?.group ?? "",
      dataId: single?.data_id ?? "",
    };
    file = preview = undefined;
  }

  async function run(approval: Approval) {
    // The user can change the form while the requests are in flight.
    const confirmed = transfer;
    const seen = preview;
    const current = await loadPreview(confirmed);
    if (confirmed === transfer) preview = current;

    const changed = seen ? changedEntries(seen, current) : [];
    if (changed.length) {
      const names = changed.slice(0, NAMES_MAX).join(", ");
      throw new Error(m.previewChanged(changed.length > NAMES_MAX ? m.andMore(names, changed.length - NAMES_MAX) : names));
    }

    // If there is nothing to overwrite, the node can also reject a configuration that is created from now on.
    const isAllNew = current.report.entries.every(({ status }) => status === "new");
    const policy = confirmed.policy === "overwrite" && isAllNew ? "abort" : confirmed.policy;
    const result = await post<TransferReport>(url(confirmed.base, { policy, ...approval.queryFor(confirmed.target) }), confirmed.body);
    approval.hasProposed = result.proposed > 0;
    if (!result.aborted) return m.transferred(result.written, namespaceLabel(confirmed.target));

    const remaining = await loadPreview(confirmed);
    if (confirmed === transfer) preview = remaining;
    throw new Error(m.aborted(result.written));
  }
</script>

<Action
  icon={items ? "copy" : "upload"}
  label={items ? m.clone : common.import}
  title={items ? m.cloneTitle(items.length) : m.importTitle}
  invalid={!preview || preview.report.aborted}
  candidates={[wholeNamespace()]}
  changes={wholeNamespace(form.target || undefined)}
  {command}
  {onopen}
  {run}
  done={(text) => text}
  {ondone}
>
  {#if !items}
    <label class="stack tight">
      {m.file}<input type="file" accept=".zip" onchange={(event) => (file = event.currentTarget.files?.[0])} />
    </label>
  {/if}
  <div class="fields">
    <NamespaceField label={m.target} isAllowed={mayWrite} bind:value={form.target} />
    <Field label={m.policy} options={policies} bind:value={form.policy} />
    {#if single}
      <Field label={m.targetDataId} required error={nameError(form.dataId)} bind:value={form.dataId} />
      <Field label={m.targetGroup} required error={nameError(form.group)} bind:value={form.group} />
    {/if}
  </div>
  {#if form.target && body && mayWrite(form.target)}
    <TransferPreview {transfer} bind:preview />
  {/if}
</Action>
