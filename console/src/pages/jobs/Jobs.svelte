<script lang="ts">
  import { route } from "../../lib";
  import { Page } from "../../ui";
  import Executors from "./Executors.svelte";
  import JobList from "./JobList.svelte";
  import JobPage from "./JobPage.svelte";
  import { m } from "./messages";
  import RunPage from "./RunPage.svelte";
  import RunTable from "./RunTable.svelte";

  const [section, id] = route.segments;
</script>

{#if section === "executors"}<Executors />
{:else if section === "runs" && id}<RunPage {id} />
{:else if section === "runs"}<Page title={m.runs}><RunTable /></Page>
{:else if section === "workflows"}<JobList workflows />
{:else if id}<JobPage name={id} />
{:else}<JobList />{/if}
