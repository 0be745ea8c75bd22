<!-- @component Creates a job, or edits or duplicates the given one. -->
<script lang="ts">
  import { common, get, links, navigate, path, put, url } from "../../lib";
  import type { Job } from "../../lib/api";
  import { Action, ErrorNotice } from "../../ui";
  import { toCommand, toDefinition, toForm, type JobForm } from "./form";
  import JobFields from "./JobFields.svelte";
  import { m } from "./messages";

  const { job, duplicate = false, small }: { job?: Job; duplicate?: boolean; small?: boolean } = $props();
  const isNew = $derived(!job || duplicate);

  let form: JobForm | undefined = $state();
  /** The definition on which the edit is based. The node rejects the edit if its version has changed since. */
  let base: Job | undefined = $state.raw();
  let error: unknown = $state.raw();

  async function onopen() {
    form = error = undefined;
    try {
      // A row of the list does not have the source of a script.
      base = job && (await get<Job>(path`/job/v1/jobs/${job.name}`));
      form = { ...toForm(base), ...(duplicate && { name: `${base?.name}-copy`, paused: true }) };
    } catch (thrown) {
      error = thrown;
    }
  }

  async function save(values: JobForm): Promise<string> {
    const name = isNew ? values.name.trim() : values.name;
    const target = url(path`/job/v1/jobs/${name}`, { expected_version: isNew ? 0 : base?.version });
    await put(target, { ...toDefinition(values), ...(isNew && { paused: values.paused, xxl_rules: base?.xxl_rules }) });
    return name;
  }
</script>

<Action
  label={duplicate ? m.duplicate : job ? common.edit : m.create}
  title={job && !duplicate ? m.editTitle(job.name) : m.create}
  submit={isNew ? common.create : common.save}
  icon={job ? undefined : "plus"}
  primary={!job}
  wide
  {small}
  {onopen}
  command={form && toCommand(form)}
  invalid={!form}
  run={async () => (form ? save(form) : "")}
  done={m.saved}
  ondone={(name) => isNew && navigate(links.job(name))}
>
  <ErrorNotice {error} />
  {#if form}<JobFields bind:form {isNew} storedSource={isNew ? undefined : base?.script?.source} />{/if}
</Action>
