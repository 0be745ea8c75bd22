<!-- @component Pauses, resumes or deletes one or more jobs. -->
<script lang="ts">
  import { cli, common, del, path, post, scopes } from "../../lib";
  import type { Job } from "../../lib/api";
  import { Action } from "../../ui";
  import { m } from "./messages";

  const NAMES_SHOWN = 5;

  interface Props {
    action: "pause" | "resume" | "delete";
    jobs: Job[];
    small?: boolean;
    ondone?: () => void;
  }
  const { action, jobs, ...rest }: Props = $props();

  const names = $derived(jobs.map(({ name }) => name));
  const changes = $derived(jobs.map(({ app }) => scopes.jobs(app)));
  const listed = $derived([...names.slice(0, NAMES_SHOWN), ...(names.length > NAMES_SHOWN ? ["…"] : [])].join(", "));
  const subject = $derived(names.length === 1 ? listed : m.severalJobs(names.length, listed));
  const wording = $derived(
    {
      pause: { label: m.pause, effect: m.pauseEffect(subject), done: m.didPause(subject) },
      resume: { label: m.resume, effect: m.resumeEffect(subject), done: m.didResume(subject) },
      delete: { label: common.delete, effect: m.deleteEffect(subject), done: m.deleted(subject) },
    }[action],
  );

  async function run() {
    // The props follow the live list, which changes while the requests are sent.
    const [chosen, all] = [action, [...names]];
    for (const name of all) await (chosen === "delete" ? del(path`/job/v1/jobs/${name}`) : post(path`/job/v1/jobs/${name}/${chosen}`));
  }
</script>

<Action {...wording} {...rest} {changes} danger={action === "delete"} command={names.map((name) => cli("job", action, name)).join("\n")} {run} />
