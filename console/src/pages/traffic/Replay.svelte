<!-- @component Records the calls of a resource, and shows how many of them the given rules would block. -->
<script lang="ts">
  import { get, post, url } from "../../lib";
  import type { RecordedCalls, ReplayResult } from "../../lib/api";
  import { ErrorNotice, Icon } from "../../ui";
  import { stringifyExact } from "./exact-json";
  import { m } from "./messages";
  import type { Lists } from "./rule-book";

  const SECONDS = 5;
  /** A process learns of a recording with its next report, and delivers the last calls with a later one. */
  const REPORT_DELAY_SECONDS = 3;

  const { resource, rules }: { resource: string; rules: Lists } = $props();

  let recorded: { resource: string; recordings: RecordedCalls[] } | undefined = $state.raw();
  let isRecording = $state(false);
  let result: ReplayResult | undefined = $state.raw();
  let error: unknown = $state.raw();

  // A rule in shadow mode blocks nothing, so the replay treats it as enforced.
  const enforced = $derived(JSON.parse(JSON.stringify(rules, (key, value) => (key === "shadow" ? undefined : value))) as Lists);

  async function record() {
    const recording = { resource, recordings: [] as RecordedCalls[] };
    [isRecording, recorded, error] = [true, undefined, undefined];
    try {
      await post("/quota/v1/recordings", { resource: recording.resource, seconds: SECONDS });
      for (let second = 0; second < SECONDS + REPORT_DELAY_SECONDS; second++) {
        await new Promise((resolve) => setTimeout(resolve, 1000));
        recording.recordings.push(...(await get<RecordedCalls[]>(url("/quota/v1/recordings", { resource: recording.resource }))));
      }
      recorded = recording;
    } catch (thrown) {
      error = thrown;
    }
    isRecording = false;
  }

  // Each change of the rules is replayed against the same recording.
  $effect(() => {
    result = undefined;
    if (recorded?.resource !== resource) return;
    let isCurrent = true;
    post<ReplayResult>("/quota/v1/replay", stringifyExact({ ...recorded, rules: enforced })).then(
      (response) => isCurrent && ([result, error] = [response, undefined]),
      (thrown) => isCurrent && (error = thrown),
    );
    return () => (isCurrent = false);
  });
</script>

<div class="row">
  <button type="button" disabled={isRecording} onclick={record}><Icon name="pulse" size={14} />{m.replay}</button>
  <span role="status">
    {#if isRecording}{m.recording(SECONDS)}{:else if result?.calls}{m.replayed(result.blocked, result.calls)}{:else if result}{m.nothingRecorded}{/if}
  </span>
</div>
<ErrorNotice {error} />
