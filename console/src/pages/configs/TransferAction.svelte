<!-- @component Clones `items` to a namespace, or imports a zip file if there are none. A dry run previews the conflicts. -->
<script lang="ts">
  import { approvalFlags, cli, common, isProtected, namespaceId, namespaceLabel, path, post, route, session, url, type Approval } from "../../lib";
  import type { TransferReport } from "../../lib/api";
  import { Action, Field } from "../../ui";
  import { itemName, nameError, wholeNamespace, type ItemKey } from "./item";
  import { m } from "./messages";
  import NamespaceField from "./NamespaceField.svelte";
  import TransferPreview from "./TransferPreview.svelte";

  const { items, ondone }: { items?: ItemKey[]; ondone?: () => void } = $props();

  const policies = (["abort", "skip", "overwrite"] as const).map((value) => ({ value, label: m[value] }));
  let form = $state({ target: "", policy: "abort", group: "", dataId: "" });
  let file: File | undefined = $state.raw();
  let report: TransferReport | undefined = $state.raw();

  const single = $derived(items?.length === 1 ? items[0] : undefined);
  const isRenamed = $derived(!!single && (form.group !== single.group || form.dataId !== single.data_id));
  const renaming = $derived(isRenamed ? { to_group: form.group, to_data_id: form.dataId } : {});
  // A string compares by value, so a live update of the list does not repeat the dry run.
  const body = $derived(
    items ? JSON.stringify({ items: items.map(({ namespace, group, data_id }) => ({ namespace, group, data_id, ...renaming })) }) : file,
  );
  const base = $derived(path`/config/v1/namespaces/${form.target}/${items ? "clone" : "import"}`);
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
    file = report = undefined;
  }

  async function run(approval: Approval) {
    const result = await post<TransferReport>(url(base, { policy: form.policy, ...approval.queryFor(form.target) }), body);
    approval.hasProposed = result.proposed > 0;

    if (!result.aborted) return m.transferred(result.written, namespaceLabel(form.target));
    report = result;
    throw new Error(m.aborted(result.written));
  }
</script>

<Action
  icon={items ? "copy" : "upload"}
  label={items ? m.clone : common.import}
  title={items ? m.cloneTitle(items.length) : m.importTitle}
  invalid={!report || report.aborted}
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
    <TransferPreview {base} {body} target={form.target} policy={form.policy} bind:report />
  {/if}
</Action>
