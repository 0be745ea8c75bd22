<!-- @component Creates a workflow, or edits the given one, as JSON. -->
<script lang="ts">
  import { cli, common, links, navigate, path, put, url } from "../../lib";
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

  /** `version` is that of the edited definition. The node rejects the edit if it has changed since. */
  let form = $state({ name: "", text: "", version: 0 });

  function editable({ schedule, misfire, block, params, children, alarm, alarm_emails, description, author, steps }: Job) {
    return { schedule, misfire, block, params, children, alarm, alarm_emails, description, author, steps };
  }

  async function save(): Promise<string> {
    const name = job?.name ?? form.name.trim();
    await put(url(path`/job/v1/jobs/${name}`, { expected_version: form.version }), form.text);
    return name;
  }
</script>

<Action
  label={job ? common.edit : m.createWorkflow}
  title={job && m.editTitle(job.name)}
  submit={job ? common.save : common.create}
  icon={job ? undefined : "plus"}
  primary={!job}
  wide
  {small}
  onopen={() => (form = { name: "", text: JSON.stringify(job ? editable(job) : TEMPLATE, null, 2), version: job?.version ?? 0 })}
  command={cli("job", "put", "./workflow.json")}
  run={save}
  done={m.saved}
  ondone={(name) => !job && navigate(links.job(name))}
>
  {#if !job}<Field label={common.name} required bind:value={form.name} />{/if}
  <Editor label={m.definition} language="json" minHeight={240} maxHeight={420} bind:value={form.text} />
</Action>
