<!-- @component Creates a workflow, or edits the given one, as JSON. -->
<script lang="ts">
  import { cli, common, Edit, get, links, navigate, path, put, scopes, url } from "../../lib";
  import type { Job } from "../../lib/api";
  import { Action, Editor, Field } from "../../ui";
  import { m } from "./messages";

  const TEMPLATE = {
    schedule: {},
    steps: [
      { name: "prepare", job: "JOB" },
      { name: "sign-off", approval: true, after: ["prepare"] },
      { name: "finish", job: "JOB", after: ["sign-off"] },
    ],
  };
  const { job, small }: { job?: Job; small?: boolean } = $props();

  const nameOf = (form: { name: string }) => job?.name ?? form.name.trim();
  const edit = new Edit({
    blank: { name: "", text: JSON.stringify(TEMPLATE, null, 2) },
    multiline: ["text"],
    labels: { name: common.name },
    async read(form) {
      const stored = await get<Job>(path`/job/v1/jobs/${nameOf(form)}`);
      return { form: { name: stored.name, text: JSON.stringify(editable(stored), null, 2) }, version: stored.version };
    },
  });

  function editable({ schedule, misfire, block, params, children, alarm, alarm_emails, description, author, steps }: Job) {
    return { schedule, misfire, block, params, children, alarm, alarm_emails, description, author, steps };
  }

  const run = () =>
    edit.save(async (form, { version }) => {
      await put(url(path`/job/v1/jobs/${nameOf(form)}`, { expected_version: version }), form.text);
      return nameOf(form);
    });
</script>

<Action
  label={job ? common.edit : m.createWorkflow}
  title={job && m.editTitle(job.name)}
  submit={job ? common.save : common.create}
  icon={job ? undefined : "plus"}
  primary={!job}
  wide
  {small}
  changes={scopes.jobs("*")}
  {edit}
  onopen={() => (job ? edit.load() : edit.start())}
  command={cli("job", "put", "./workflow.json")}
  {run}
  done={m.saved}
  ondone={(name) => !job && navigate(links.job(name))}
>
  {#if !job}<Field label={common.name} required bind:value={edit.form.name} />{/if}
  <Editor label={m.definition} language="json" minHeight={240} maxHeight={420} bind:value={edit.form.text} />
</Action>
