<!-- @component Creates a job, or edits or duplicates the given one. -->
<script lang="ts">
  import { common, Edit, get, links, navigate, path, put, scopes, url } from "../../lib";
  import type { Job, JobZone } from "../../lib/api";
  import { Action } from "../../ui";
  import { fieldLabels, toCommand, toDefinition, toForm, type JobForm } from "./form";
  import JobFields from "./JobFields.svelte";
  import { m } from "./messages";

  const { job, clusterZone, duplicate = false, small }: { job?: Job; clusterZone?: string | null; duplicate?: boolean; small?: boolean } = $props();
  const isNew = $derived(!job || duplicate);

  const nameOf = (form: JobForm) => (isNew ? form.name.trim() : form.name);
  const edit = new Edit<JobForm, Job>({
    blank: toForm(),
    multiline: ["source"],
    labels: fieldLabels(),
    async read(form) {
      // A row of the list does not have the source of a script. Pausing a job is not a change of its definition.
      const source = await get<Job>(path`/job/v1/jobs/${form.name === job?.name ? form.name : nameOf(form)}`);
      const { zone } = await get<JobZone>("/job/v1/zone");
      return { form: { ...toForm(source, zone), paused: false }, version: source.version, source };
    },
  });

  function onopen() {
    if (!job) return edit.start({ form: toForm(undefined, clusterZone), version: 0 });
    if (!duplicate) return edit.load({ name: job.name });
    return edit.load({ name: job.name }, ({ form, source }) => ({ form: { ...form, name: `${form.name}-copy`, paused: true }, version: 0, source }));
  }

  const run = () =>
    edit.save(async (form, { version }) => {
      const target = url(path`/job/v1/jobs/${nameOf(form)}`, { expected_version: version });
      await put(target, { ...toDefinition(form), ...(isNew && { paused: form.paused, xxl_rules: edit.base.source?.xxl_rules }) });
      return nameOf(form);
    });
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
  candidates={[scopes.jobs(isNew ? undefined : job?.app)]}
  changes={scopes.jobs(edit.form.app.trim() || undefined)}
  {edit}
  command={toCommand(edit.form)}
  {run}
  done={m.saved}
  ondone={(name) => isNew && navigate(links.job(name))}
>
  <JobFields bind:form={edit.form} {isNew} storedSource={isNew ? undefined : edit.base.source?.script?.source} />
</Action>
