<!-- @component Warns that all clients have received a release after a gray release was made. -->
<script lang="ts">
  import { formatTime } from "../../lib";
  import type { Release } from "../../lib/api";
  import { Notice } from "../../ui";
  import { m } from "./messages";

  const { live }: { live: Release } = $props();
</script>

<Notice tone="warn">
  <strong>{m.grayIsOlder(live.number)}</strong>
  {m.grayIsOlderHint}
  <p class="small">{[m.releaseNumber(live.number), formatTime(live.at_ms), live.about.author].filter(Boolean).join(" · ")}</p>
</Notice>
